//! The states of a classic group and the transitions between them.
//!
//! ```text
//!  Empty -> PreparingRebalance -> CompletingRebalance -> Stable
//!    ^             |  ^----------------'                  |
//!    '-------------'  '-----------------------------------'      Empty -> Dead
//! ```

use std::fmt;

/// The state of a classic group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum ClassicState {
    /// No members; offsets may remain.
    #[default]
    Empty,
    /// Members are asked to rejoin; the join phase.
    PreparingRebalance,
    /// All members have joined; the leader's assignment is awaited, then written.
    CompletingRebalance,
    /// All members have an assignment.
    Stable,
    /// The group is removed; this state is final.
    Dead,
}

impl ClassicState {
    /// All states.
    pub const ALL: [ClassicState; 5] = [
        ClassicState::Empty,
        ClassicState::PreparingRebalance,
        ClassicState::CompletingRebalance,
        ClassicState::Stable,
        ClassicState::Dead,
    ];

    /// The name in DescribeGroups.
    pub const fn name(self) -> &'static str {
        match self {
            ClassicState::Empty => "Empty",
            ClassicState::PreparingRebalance => "PreparingRebalance",
            ClassicState::CompletingRebalance => "CompletingRebalance",
            ClassicState::Stable => "Stable",
            ClassicState::Dead => "Dead",
        }
    }

    /// Whether the transition to `next` exists.
    pub const fn may_become(self, next: ClassicState) -> bool {
        use ClassicState::{CompletingRebalance, Dead, Empty, PreparingRebalance, Stable};
        matches!(
            (self, next),
            (Empty | CompletingRebalance | Stable, PreparingRebalance)
                | (PreparingRebalance, CompletingRebalance | Empty)
                | (CompletingRebalance, Stable)
                | (Empty, Dead)
        )
    }

    /// Whether a rebalance can start in this state.
    pub(crate) const fn can_rebalance(self) -> bool {
        self.may_become(ClassicState::PreparingRebalance)
    }

    /// The transitions in Graphviz format.
    #[cfg(test)]
    pub(crate) fn graphviz() -> String {
        let mut out = String::from("digraph classic_group {\n");
        for from in Self::ALL {
            for to in Self::ALL.into_iter().filter(|to| from.may_become(*to)) {
                out.push_str(&format!("  {from} -> {to};\n"));
            }
        }
        out.push_str("}\n");
        out
    }
}

impl fmt::Display for ClassicState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
