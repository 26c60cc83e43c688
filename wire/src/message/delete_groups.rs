//! The response of DeleteGroups, API key 42, version 3 alone: each result may have a message. The request is as in v2.

use crate::flexible;

/// The version that is read and written here.
pub const VERSION: i16 = 3;

flexible! {
    /// The answer.
    pub struct DeleteGroupsResponse {
        throttle_time_ms: i32,
        results: Vec<Deletion>,
    }

    /// What became of one group.
    pub struct Deletion {
        group_id: String,
        /// 0 if it is deleted.
        error_code: i16,
        /// What the code does not say.
        error_message: Option<String>,
    }
}
