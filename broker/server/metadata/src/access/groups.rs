//! `Groups`: the groups that an identity provider has named for a login, to which ACLs for `Group:NAME` apply.

use coreline_wire::acl::{AclIndex, POSSIBLE_MARK, Permission, WILDCARD};
use serde::{Deserialize, Serialize};

/// Names, sorted and each once, also when they come from another node. Those that only denials heed begin with [`POSSIBLE_MARK`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<String>")]
pub struct Groups(Vec<String>);

impl From<Vec<String>> for Groups {
    fn from(mut names: Vec<String>) -> Groups {
        names.sort_unstable();
        names.dedup();
        Groups(names)
    }
}

impl Groups {
    /// Of a login whose token does not tell its groups: every denial for a group binds it.
    pub fn unknown() -> Groups {
        Groups(vec![format!("{POSSIBLE_MARK}{WILDCARD}")])
    }

    /// Of the texts in a claim. `is_list` is false for a claim that is one text, which may be a list in itself.
    ///
    /// Only a whole text gives rights, because whoever may name a group must not get those of another by a comma. A denial also counts
    /// for what else the text can mean: an item of a list, the end of a path such as `/staff/temps` or `CORP\temps`, or a `CN=`.
    pub fn of_claim(texts: &[&str], is_list: bool) -> Groups {
        let mut names = Vec::new();
        for text in texts.iter().copied().filter(|text| !text.is_empty()) {
            let items = text.split([',', ';']);
            let words = items.clone().flat_map(str::split_whitespace).filter(|_| !is_list);
            let bare = items.chain(words).map(|item| item.trim_matches(|c: char| c.is_whitespace() || "[]\"'".contains(c)));
            let forms = bare.flat_map(|item| {
                let common_name = item.strip_prefix("CN=").or(item.strip_prefix("cn="));
                [Some(item), item.strip_prefix('/'), item.rsplit(['/', '\\']).next(), common_name]
            });
            names.extend(forms.flatten().filter(|form| !form.is_empty() && *form != text).map(|form| format!("{POSSIBLE_MARK}{form}")));
            names.push(text.to_owned());
        }
        names.into()
    }

    /// The names.
    pub fn names(&self) -> &[String] {
        &self.0
    }
}

/// Whether any rule denies something to one of these groups, which are sorted. Without them a member could then do more. Visits all rules.
pub fn has_denial(acls: &AclIndex, groups: &[String]) -> bool {
    !groups.is_empty() && acls.iter().any(|acl| acl.permission == Permission::Deny && acl.binds_group(groups))
}

/// The name of a claim with dots between its levels. It may be given as JSONPath: `$.a.b`, `$['a']['b']` or `$.a.b[*]`.
pub fn claim_path(text: &str) -> Result<String, String> {
    if !text.starts_with(['$', '[']) {
        return Ok(text.to_owned());
    }
    let steps = text.trim_start_matches('$').trim_end_matches("[*]").replace(".[", "[");
    let dotted = steps.replace("['", ".").replace("[\"", ".").replace("']", "").replace("\"]", "");
    let path = dotted.strip_prefix('.').filter(|path| !path.contains(['[', ']', '*']) && path.split('.').all(|step| !step.is_empty()));
    path.map(str::to_owned).ok_or_else(|| "expected the name of one claim, such as groups, realm_access.roles or $.groups".to_owned())
}
