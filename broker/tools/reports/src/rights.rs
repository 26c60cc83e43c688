//! `Rights`: a cluster's access rules with the settings that decide beside them; the requests that read and change them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use coreline_health::health::{ASK_CALLER, Caller, TAG};
use coreline_wire::ErrorCode;
use coreline_wire::acl::{
    self, Acl, AclIndex, Asker, CLUSTER_NAME, Defaults, EVERYBODY, GROUP_PREFIX, Member, Operation, PatternType, Permission, Reach,
    ResourceType, Verdict, WILDCARD, hosts_of,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeClusterRequest};

use crate::client::configs::{self as rows, Resource};
use crate::client::metadata::Topics;
use crate::client::{ClientError, Cluster, To, text};
use crate::failure::Failure;

/// The setting that says whether rules are enforced.
pub const MODE_KEY: &str = "authorization.mode";
/// Most rules of one request.
const AT_ONCE: usize = 500;
/// A user that no rule names.
const STRANGER: &str = "User:";

/// The settings of a broker that concern rules.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// `off`, `report` or `on`.
    pub mode: String,
    /// Who is allowed without a rule.
    pub defaults: Defaults,
    has_super_users: bool,
    /// Whether logins can have groups; `None` if the cluster does not say, as Kafka does not.
    reads_groups: Option<bool>,
}

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct Rights {
    /// The settings.
    pub rules: Rules,
    /// The rules.
    pub acls: AclIndex,
}

impl Rules {
    /// Reads them from one broker.
    pub fn settings(cluster: &mut Cluster) -> Result<Rules, ClientError> {
        let metadata = cluster.metadata(Topics::None)?;
        let broker = metadata.controller.or(metadata.brokers.first().map(|broker| broker.id));
        let names = [MODE_KEY, "authorizer.class.name", "super.users", "allow.everyone.if.no.acl.found"].map(str::to_owned);
        let rows = rows::describe(cluster, &broker.map_or(Resource::Brokers, Resource::Broker), Some(&names))?;
        let [mode, class, super_users, everyone] =
            names.map(|name| rows.iter().find(|row| row.name == name).and_then(|row| row.value.clone()).filter(|value| !value.is_empty()));
        let reads_groups = reads_groups(cluster);
        let counts = |principal: &str| !principal.is_empty() && (reads_groups == Some(true) || !principal.starts_with(GROUP_PREFIX));
        Ok(Rules {
            mode: mode.unwrap_or_else(|| if class.is_some() { "on" } else { "off" }.to_owned()),
            defaults: Defaults::new(super_users.as_deref().unwrap_or_default(), everyone.as_deref() == Some("true")),
            has_super_users: super_users.is_some_and(|all| all.split(';').map(str::trim).any(counts)),
            reads_groups,
        })
    }

    /// The note for somebody who asks about groups, or changes their rules, on a cluster whose logins have none.
    pub fn groups_note(&self) -> Option<&'static str> {
        (self.reads_groups != Some(true))
            .then_some("ACLs for groups allow nothing until a listener with OAUTHBEARER has sasl.oauthbearer.groups.claim.name")
    }

    /// The same as [`Rules::settings`], with the defaults for a user who may not read settings.
    pub fn settings_or_defaults(cluster: &mut Cluster) -> Result<Rules, ClientError> {
        match Rules::settings(cluster) {
            Err(ClientError::Kafka { code: ErrorCode::ClusterAuthorizationFailed, .. }) => {
                Ok(Rules { reads_groups: reads_groups(cluster), ..Rules::default() })
            }
            rules => rules,
        }
    }

    /// Why a rule would do nothing: a denial that the broker refuses, or any rule whose names match nothing.
    pub fn futility(&self, cluster: &mut Cluster, acl: &Acl) -> Option<String> {
        let why = |has_user| {
            let reach = Reach { defaults: &self.defaults, reads_groups: self.reads_groups != Some(false), has_user };
            acl.futility(reach).or_else(|| acl.flaw(has_user))
        };
        let mut exists = |name| crate::user::describe(cluster, Some(name)).is_ok_and(|users| !users.is_empty());
        // Only an odd name costs a request.
        why(true).or_else(|| why(false).filter(|_| !acl.principal.strip_prefix("User:").is_some_and(&mut exists)))
    }
}

fn reads_groups(cluster: &mut Cluster) -> Option<bool> {
    caller(cluster).ok().map(|caller| caller.node_reads_groups)
}

/// Whether the client itself could change rules with authorization on. False also for Kafka and for earlier releases.
pub fn is_administrator(cluster: &mut Cluster) -> bool {
    caller(cluster).is_ok_and(|caller| caller.is_administrator)
}

/// Who the broker takes this client for. Fails at once if the broker has closed the connection.
pub fn caller(cluster: &mut Cluster) -> Result<Caller, Failure> {
    caller_at(cluster, &To::Any)
}

pub(crate) fn caller_at(cluster: &mut Cluster, to: &To) -> Result<Caller, Failure> {
    let answer = cluster.call(to, |_| DescribeClusterRequest::default().with_unknown_tagged_field(TAG, ASK_CALLER.into()))?;
    let caller = answer.unknown_tagged_fields.get(&TAG).and_then(|json| serde_json::from_slice(json).ok());
    caller.ok_or_else(|| Failure::Failed("the node that answers runs a release without a console".into()))
}

impl Rights {
    /// Reads them. Whoever may change rules need not be allowed to read settings: unless they are `needed`, their defaults are assumed.
    pub fn read(cluster: &mut Cluster, needed: bool) -> Result<Rights, ClientError> {
        let acls = describe(cluster)?;
        Ok(Rights { rules: if needed { Rules::settings(cluster) } else { Rules::settings_or_defaults(cluster) }?, acls })
    }

    /// The same settings with other rules.
    pub fn with(&self, acls: AclIndex) -> Rights {
        Rights { rules: self.rules.clone(), acls }
    }

    /// What a broker decides. Without an address, rules for single addresses do not apply.
    pub fn decide(&self, principal: &str, host: Option<IpAddr>, asked: (Operation, ResourceType, &str)) -> Verdict<'_> {
        self.decide_in(principal, &[], host, asked)
    }

    /// The same for a login with these groups. `Group:NAME` as the principal stands for a member that no rule names.
    pub fn decide_in(
        &self,
        principal: &str,
        groups: &[String],
        host: Option<IpAddr>,
        asked: (Operation, ResourceType, &str),
    ) -> Verdict<'_> {
        let own_group = principal.strip_prefix(GROUP_PREFIX);
        let mut groups: Vec<String> = groups.iter().map(String::as_str).chain(own_group).map(str::to_owned).collect();
        if self.rules.reads_groups != Some(true) {
            groups.iter_mut().for_each(|group| group.insert(0, acl::POSSIBLE_MARK));
        }
        groups.sort_unstable();
        let principal = if own_group.is_some() { STRANGER } else { principal };
        let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
        let asker = Asker { kind, name, address: host.unwrap_or(Ipv4Addr::UNSPECIFIED.into()) };
        self.acls.decide_for(&self.rules.defaults, Member { asker, groups: &groups }, asked.0, asked.1, asked.2)
    }

    /// Whether any user may change rules.
    pub fn has_administrator(&self) -> bool {
        let named = self
            .acls
            .iter()
            .filter(|acl| acl.resource == ResourceType::Cluster)
            .map(|acl| (&*acl.principal, hosts_of(&acl.host).map(|hosts| hosts.addr())));
        let may = |(user, host)| self.decide(user, host, (Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)).allows();
        self.rules.has_super_users || named.chain([(STRANGER, None)]).any(may)
    }

    /// What follows from adding or removing these rules that their author may not expect. `self` is the state afterwards.
    pub fn surprises(&self, before: &Rights, changed: &[Acl]) -> BTreeSet<String> {
        let mut notes = BTreeSet::new();
        for acl in changed {
            let (user, host, asked) =
                (&acl.principal, hosts_of(&acl.host).map(|hosts| hosts.addr()), (acl.operation, acl.resource, &*acl.name));
            let what = format!("{} {}{}", acl.resource, acl.name, if acl.pattern == PatternType::Prefixed { "*" } else { "" });
            match [before, self].map(|rights| rights.decide(STRANGER, None, asked) == Verdict::Unprotected) {
                [false, true] => _ = notes.insert(format!("no ACL covers {what} afterwards, so everybody may do everything with it")),
                [true, false] => _ = notes.insert(format!("this is the first ACL for {what}, so all others lose their access to it")),
                _ => {}
            }
            notes.extend(self.rules.groups_note().filter(|_| user.starts_with(GROUP_PREFIX) && self.acls.contains(acl)).map(str::to_owned));
            if acl.host != WILDCARD && self.acls.contains(acl) && !self.rules.defaults.has_super_user(user) {
                let who = if user == EVERYBODY { "everybody but super.users" } else { user };
                notes.insert(format!(
                    "an ACL for the host {} shuts {who} out of the console and the HTTP API, where brokers do not see a client's address",
                    acl.host
                ));
            }
            let (is_there, may) = (self.acls.contains(acl), format!("{} {what}", acl.operation));
            notes.extend(match (is_there, acl.permission, self.decide(user, host, asked)) {
                (_, _, Verdict::SuperUser) => Some(format!("{user} is in super.users, so no ACL applies to it")),
                (false, Permission::Allow, Verdict::Rule(other)) if other.permission == Permission::Allow => {
                    Some(format!("{user} may still {may}, by the ACL \"{other}\""))
                }
                (false, Permission::Deny, Verdict::Rule(other)) if other.permission == Permission::Allow => {
                    Some(format!("{user} may {may} afterwards, by the ACL \"{other}\""))
                }
                (true, Permission::Allow, Verdict::Rule(other)) if other.permission == Permission::Deny => {
                    Some(format!("{user} still may not {may}, by the ACL \"{other}\""))
                }
                _ => None,
            });
        }
        notes
    }
}

/// All rules of the cluster, except those with codes that this release does not know.
pub fn describe(cluster: &mut Cluster) -> Result<AclIndex, ClientError> {
    let make = |_| {
        let request = DescribeAclsRequest::default().with_resource_name_filter(None).with_principal_filter(None).with_host_filter(None);
        request
            .with_resource_type_filter(acl::ANY)
            .with_pattern_type_filter(acl::ANY)
            .with_operation(acl::ANY)
            .with_permission_type(acl::ANY)
    };
    cluster.ask(&To::Any, make, |answer| {
        check(answer.error_code, answer.error_message.as_deref())?;
        let all = answer.resources.iter().flat_map(|resource| resource.acls.iter().map(move |entry| (resource, entry)));
        let known = all.filter_map(|(resource, entry)| {
            Some(Acl {
                resource: ResourceType::from_code(resource.resource_type)?,
                pattern: PatternType::from_code(resource.pattern_type)?,
                name: resource.resource_name.to_string(),
                principal: entry.principal.to_string(),
                host: entry.host.to_string(),
                operation: Operation::from_code(entry.operation)?,
                permission: Permission::from_code(entry.permission_type)?,
            })
        });
        Ok(known.collect())
    })
}

/// Adds rules.
pub fn create(cluster: &mut Cluster, acls: &[Acl]) -> Result<(), ClientError> {
    let creation = |acl: &Acl| {
        AclCreation::default()
            .with_resource_type(acl.resource.code())
            .with_resource_pattern_type(acl.pattern.code())
            .with_resource_name(text(&acl.name))
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    };
    acls.chunks(AT_ONCE).try_for_each(|some| {
        let make = |_| CreateAclsRequest::default().with_creations(some.iter().map(creation).collect());
        cluster.ask(&To::Controller, make, |answer| answer.results.iter().try_for_each(|r| check(r.error_code, r.error_message.as_deref())))
    })
}

/// Removes exactly these rules: no filter has a field that selects more than one value.
pub fn delete(cluster: &mut Cluster, acls: &[Acl]) -> Result<(), ClientError> {
    let filter = |acl: &Acl| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(acl.resource.code())
            .with_pattern_type_filter(acl.pattern.code())
            .with_resource_name_filter(Some(text(&acl.name)))
            .with_principal_filter(Some(text(&acl.principal)))
            .with_host_filter(Some(text(&acl.host)))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    };
    acls.chunks(AT_ONCE).try_for_each(|some| {
        let make = |_| DeleteAclsRequest::default().with_filters(some.iter().map(filter).collect());
        cluster.ask(&To::Controller, make, |answer| {
            answer.filter_results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_deref()))
        })
    })
}

fn check(code: i16, message: Option<&str>) -> Result<(), ClientError> {
    ClientError::check(code, message, || "ACLs".to_owned())
}
