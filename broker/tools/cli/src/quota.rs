//! `coreline quota list|set|unset`: client quotas by user, client id and IP address.

use clap::{Args, Subcommand};
use coreline_reports::quota::{QuotaRow, describe};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::AlterClientQuotasRequest;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};

use crate::client::{ClientError, To, text};
use crate::failure::Failure;
use crate::out::Row;
use crate::outcome::{Difference, Outcome, report};
use crate::remote::Remote;

/// Manage client quotas.
#[derive(Args, Debug)]
// Here --user says whose quota is meant, so only -U logs in.
#[command(mut_arg("login", |login| login.long(None)))]
pub struct QuotaArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Subcommand, Debug)]
enum QuotaCommand {
    /// List all quotas, or those of the given entities.
    List {
        #[command(flatten)]
        entity: Entity,
    },
    /// Set quotas of an entity.
    Set {
        #[command(flatten)]
        entity: Entity,
        /// Quotas: producer_byte_rate, consumer_byte_rate, request_percentage, controller_mutation_rate, connection_creation_rate.
        #[arg(required = true, value_name = "QUOTA=VALUE")]
        quotas: Vec<String>,
        /// Check the change without applying it.
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove quotas of an entity.
    Unset {
        #[command(flatten)]
        entity: Entity,
        /// Names of the quotas.
        #[arg(required = true, value_name = "QUOTA")]
        names: Vec<String>,
        /// Check the change without applying it.
        #[arg(long)]
        dry_run: bool,
    },
}

/// The entity of a quota.
#[derive(Args, Clone, Debug, Default)]
struct Entity {
    /// User.
    #[arg(long, value_name = "NAME", conflicts_with = "user_default")]
    user: Option<String>,
    /// Default for users without their own quota.
    #[arg(long)]
    user_default: bool,
    /// Client id.
    #[arg(long, value_name = "ID", conflicts_with = "client_id_default")]
    client_id: Option<String>,
    /// Default for client ids without their own quota.
    #[arg(long)]
    client_id_default: bool,
    /// IP address of the client.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "ip_default")]
    ip: Option<String>,
    /// Default for addresses without their own quota.
    #[arg(long)]
    ip_default: bool,
}

impl Entity {
    /// Type and name of each part; `None` for the default.
    fn parts(&self) -> Vec<(&'static str, Option<String>)> {
        let all = [
            ("user", &self.user, self.user_default),
            ("client-id", &self.client_id, self.client_id_default),
            ("ip", &self.ip, self.ip_default),
        ];
        all.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default).map(|(kind, name, _)| (kind, name.clone())).collect()
    }

    /// The same, but an error if there is none.
    fn required(&self) -> Result<Vec<(&'static str, Option<String>)>, Failure> {
        let parts = self.parts();
        if parts.is_empty() {
            Err(Failure::Usage("no entity given; use --user, --client-id, --ip or one of their defaults".into()))
        } else {
            Ok(parts)
        }
    }
}

impl Row for QuotaRow {
    const HEAD: &'static [&'static str] = &["USER", "CLIENT-ID", "IP", "QUOTA", "VALUE"];
    fn cells(&self) -> Vec<String> {
        let show = |part: &Option<Option<String>>| match part {
            None => "-".to_string(),
            Some(None) => "(default)".to_string(),
            Some(Some(name)) => name.clone(),
        };
        cells![show(&self.user), show(&self.client_id), show(&self.ip), self.quota, self.value.to_string()]
    }
}

/// Runs a command.
pub(crate) fn run(args: &QuotaArgs) -> Result<(), Failure> {
    match &args.command {
        QuotaCommand::List { entity } => {
            let mut session = args.remote.open()?;
            session.out.rows(&describe(&mut session.cluster, &entity.parts())?)
        }
        QuotaCommand::Set { entity, quotas, dry_run } => {
            let mut ops = Vec::new();
            for quota in quotas {
                let (name, value) = crate::config::units::setting(quota)?;
                let number = value.parse::<f64>().ok().filter(|v| v.is_finite() && *v >= 0.0);
                ops.push((name, Some(number.ok_or_else(|| Failure::Usage(format!("'{value}' is not a number")))?)));
            }
            alter(&args.remote, &entity.required()?, &ops, *dry_run)
        }
        QuotaCommand::Unset { entity, names, dry_run } => {
            let ops: Vec<_> = names.iter().map(|name| (name.clone(), None)).collect();
            alter(&args.remote, &entity.required()?, &ops, *dry_run)
        }
    }
}

fn alter(remote: &Remote, entity: &[(&str, Option<String>)], ops: &[(String, Option<f64>)], dry_run: bool) -> Result<(), Failure> {
    let mut session = remote.open()?;
    let name = entity.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("(default)"))).collect::<Vec<_>>().join(",");
    // The change says what is wrong with the entity, and needs another right than the look.
    let mut present = match describe(&mut session.cluster, entity) {
        Err(ClientError::Kafka { .. }) => None,
        rows => Some(rows?),
    };
    let parts = |row: &QuotaRow| [&row.user, &row.client_id, &row.ip].into_iter().flatten().count();
    present.iter_mut().for_each(|rows| rows.retain(|row| parts(row) == entity.len()));
    let difference = |(quota, new): &(String, Option<f64>)| {
        let old = present.iter().flatten().find(|row| row.quota == *quota).map(|row| row.value.to_string());
        let new = new.map(|value| value.to_string());
        (old != new || present.is_none()).then(|| Difference { setting: quota.clone(), was_default: old.is_none(), old, new })
    };
    let done = Outcome::of_changes(&name, ops.iter().filter_map(difference).collect(), dry_run);
    let make = |_| {
        let entity = entity
            .iter()
            .map(|(kind, name)| EntityData::default().with_entity_type(text(kind)).with_entity_name(name.as_deref().map(text)))
            .collect();
        let op = |(key, value): &(String, Option<f64>)| {
            OpData::default().with_key(text(key)).with_value(value.unwrap_or(0.0)).with_remove(value.is_none())
        };
        let entry = EntryData::default().with_entity(entity).with_ops(ops.iter().map(op).collect());
        AlterClientQuotasRequest::default().with_entries(vec![entry]).with_validate_only(dry_run)
    };
    let outcome = session.cluster.ask(&To::Controller, make, |answer| {
        let Some(entry) = answer.entries.into_iter().next() else { return Ok(done.clone()) };
        Ok(match ErrorCode::from_code(entry.error_code) {
            ErrorCode::None => done.clone(),
            code if code.is_retriable() => {
                return Err(ClientError::kafka(entry.error_code, entry.error_message.as_deref(), format!("quotas of {name}")));
            }
            _ => Outcome::failed(&name, entry.error_code, entry.error_message.as_deref()),
        })
    })?;
    let is_set = outcome.message.is_none() && ops.iter().any(|(_, value)| value.is_some());
    if let Some((_, Some(user))) = entity.iter().find(|(kind, _)| *kind == "user" && is_set)
        && let Some(note) = crate::user::unknown(&mut session.cluster, &format!("User:{user}"), "quotas")
    {
        note!("{}", crate::out::harmless(&note));
    }
    report(&mut session.out, "quotas of", &[outcome])
}
