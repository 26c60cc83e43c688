//! Joins the files of the subjects into one table of keys and one flat struct of settings.
//!
//! A struct cannot be declared in parts. So each subject defines a macro that adds its rows to those collected so far and calls
//! `join_subjects!` again, which declares the struct when no subject is left.

use crate::config::key::Key;

/// The keys of one subject.
pub(in crate::config) struct Subject {
    /// Its heading in the documentation.
    pub(in crate::config) title: &'static str,
    pub(in crate::config) keys: &'static [Key],
}

/// Declares the keys of one subject, in the rows of `settings!`.
macro_rules! subject {
    ($($rows:tt)+) => {
        pub(super) const KEYS: &[$crate::config::key::Key] = $crate::config::key::keys! { $($rows)+ };

        macro_rules! add_rows {
            ($remaining:tt $head:tt $collected:tt) => {
                $crate::config::broker_keys::subject::join_subjects! { @add $remaining $head $collected { $($rows)+ } }
            };
        }
        pub(super) use add_rows;
    };
}
pub(super) use subject;

/// Declares the table and the struct of these modules' keys, in this order, and the list of the subjects with their titles.
macro_rules! join_subjects {
    ([$($subject:ident: $title:literal,)+] $(#[$meta:meta])* pub struct $name:ident from $table:ident) => {
        /// The keys by subject.
        pub(super) static SUBJECTS: &[subject::Subject] = &[$(subject::Subject { title: $title, keys: $subject::KEYS }),+];

        /// The declarations, in the order of the documentation.
        pub static $table: &[$crate::config::key::Key] =
            &$crate::config::broker_keys::subject::concat::<{ 0 $(+ $subject::KEYS.len())+ }>(&[$($subject::KEYS),+]);

        join_subjects! { @add [$($subject)+] { $(#[$meta])* pub struct $name from $table } {} {} }
    };
    (@add [$next:ident $($remaining:ident)*] $head:tt { $($collected:tt)* } { $($rows:tt)* }) => {
        $next::add_rows! { [$($remaining)*] $head { $($collected)* $($rows)* } }
    };
    (@add [] { $($head:tt)+ } { $($collected:tt)* } { $($rows:tt)* }) => {
        $crate::config::key::settings_struct! { $($head)+ { $($collected)* $($rows)* } }
    };
}
pub(super) use join_subjects;

/// The `N` keys of all subjects, one subject after the other.
pub(super) const fn concat<const N: usize>(subjects: &[&[Key]]) -> [Key; N] {
    let mut all = [subjects[0][0]; N];
    let mut filled = 0;
    let mut subject = 0;
    while subject < subjects.len() {
        let keys = subjects[subject];
        let (_, free) = all.split_at_mut(filled);
        free.split_at_mut(keys.len()).0.copy_from_slice(keys);
        filled += keys.len();
        subject += 1;
    }
    assert!(filled == N, "the table has one row for each key of the subjects");
    all
}
