//! The question for the settings, metrics and recent log of a running broker, and its answer, for `coreline debug bundle`.

use std::collections::BTreeMap;

/// The tagged field of DescribeCluster: empty in the request, [`Files`] as JSON in the response. Only the operator socket answers it.
pub const TAG: i32 = 17_230;

/// Texts by the name of their file.
pub type Files = BTreeMap<String, String>;
