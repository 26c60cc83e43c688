// Unless explicitly stated otherwise all files in this repository are licensed
// under the MIT/Apache-2.0 License, at your convenience
//
// This product includes software developed at Datadog (https://www.datadoghq.com/). Copyright 2020 Datadog, Inc.
//


pub(crate) mod header;
pub(crate) mod join_handle;
mod memory;
pub(crate) mod raw;
pub(crate) mod state;
pub(crate) mod task_impl;
pub(crate) mod utils;
pub(crate) mod waker_fn;

pub use crate::task::{
    join_handle::JoinHandle,
    task_impl::Task,
};

#[macro_export]
macro_rules! dbg_context {
    ($ptr:expr, $name:tt, $($body:tt)*) => {{
        $($body)*
    }};
}
