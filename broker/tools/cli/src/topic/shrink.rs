//! `coreline topic shrink`: the arguments and the output.

use clap::Args;
use coreline_transfer::shrink::{self, GroupRow, Options, PartitionRow, Report};

use crate::failure::Failure;
use crate::out::Row;
use crate::remote::Remote;

#[derive(Args, Debug)]
pub(crate) struct ShrinkArgs {
    /// Name of the topic.
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Number of partitions afterwards. Partition p is appended to partition p mod M.
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(i32).range(1..), required_unless_present = "cancel")]
    to: Option<i32>,
    /// Allow an M that does not divide the present number, and keys in two merged partitions. Keys then change partitions or lose order.
    #[arg(long)]
    ignore_keys: bool,
    /// Shrink the topic, or resume that, instead of only showing the plan.
    #[arg(long)]
    execute: bool,
    /// Only check, and show the new offsets and what each group would read twice.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// End an unfinished shrink, and unlock the topic as it was.
    #[arg(long)]
    cancel: bool,
}

/// Runs the command.
pub(super) fn run(remote: &Remote, args: &ShrinkArgs) -> Result<(), Failure> {
    let ShrinkArgs { to, ignore_keys, execute, dry_run, cancel, .. } = *args;
    let options = Options { topic: args.topic.clone(), to: to.filter(|_| !cancel), ignore_keys, execute, dry_run };
    let mut out = remote.out();
    let mut print =
        |report: &Report| out.value_or(report, |out| out.table(&report.partitions).and_then(|()| out.next_table(&report.groups)));
    shrink::run(remote.settings_with(&remote.client_config()?)?, &options, &mut print)
}

impl Row for PartitionRow {
    const HEAD: &'static [&'static str] = &["PARTITION", "START", "END", "NEW-PARTITION", "NEW-START", "NEW-END"];

    fn cells(&self) -> Vec<String> {
        [self.partition, self.start, self.end, self.new_partition, self.new_start, self.new_end].map(|number| number.to_string()).into()
    }
}

impl Row for GroupRow {
    const HEAD: &'static [&'static str] = &["GROUP", "NEW-LAG", "READ-TWICE"];

    fn cells(&self) -> Vec<String> {
        let more = if self.may_be_more { " or more" } else { "" };
        cells![self.group, self.new_lag, format!("{}{more}", self.read_twice)]
    }
}
