//! `Sorting`: the column by which a list is sorted, and the head of a table whose titles choose it.

use std::cmp::Ordering;

use maud::{Markup, html};

use crate::reply::Trouble;
use crate::site::Visit;

/// The value of the field `sort` for a column, or nothing if it cannot be sorted; and its title, which begins with `#` above numbers.
pub(crate) type Column = (&'static str, &'static str);

pub(crate) struct Sorting {
    columns: &'static [Column],
    /// The chosen column; the first by default.
    pub(crate) by: &'static str,
    is_descending: bool,
}

/// What a row has in the chosen column.
#[derive(PartialEq, PartialOrd)]
pub(crate) enum Rank<'a> {
    Number(f64),
    Text(&'a str),
    /// It comes last in both directions.
    Unknown,
}

impl Rank<'_> {
    pub(crate) fn of(number: Option<f64>) -> Rank<'static> {
        number.map_or(Rank::Unknown, Rank::Number)
    }
}

impl Sorting {
    /// Numbers begin with the largest, unless the field `order` says otherwise.
    pub(crate) fn of(visit: &Visit<'_>, columns: &'static [Column]) -> Result<Sorting, Trouble> {
        let sortable: Vec<Column> = columns.iter().copied().filter(|column| !column.0.is_empty()).collect();
        let by = visit.params.choice("sort", &sortable)?;
        let is_numeric = columns.iter().any(|column| column.0 == by && column.1.starts_with('#'));
        let orders = if is_numeric { [("down", ""), ("up", "")] } else { [("up", ""), ("down", "")] };
        Ok(Sorting { columns, by, is_descending: visit.params.choice("order", &orders)? == "down" })
    }

    /// Equal rows keep their order, which is that of their names.
    pub(crate) fn apply<T>(&self, rows: &mut [T], rank: impl Fn(&T) -> Rank<'_>) {
        rows.sort_by(|a, b| {
            let (a, b) = (rank(a), rank(b));
            let order = a.partial_cmp(&b).unwrap_or(Ordering::Equal);
            if self.is_descending && a != Rank::Unknown && b != Rank::Unknown { order.reverse() } else { order }
        });
    }

    pub(crate) fn table(&self, visit: &Visit<'_>, rows: Markup) -> Markup {
        let (direction, other) = if self.is_descending { ("descending", "up") } else { ("ascending", "down") };
        html! {
            .scroll { table {
                thead { tr { @for (column, title) in self.columns {
                    @let is_chosen = *column == self.by;
                    th.n[title.starts_with('#')] scope="col" aria-sort=[is_chosen.then_some(direction)] {
                        @let address = visit.here(&[("sort", column), ("order", if is_chosen { other } else { "" }), ("page", "")]);
                        @let title = title.trim_start_matches('#');
                        @if column.is_empty() { (title) } @else { a href=(address) { (title) } }
                    }
                } } }
                tbody { (rows) }
            } }
        }
    }
}

/// The fields with which a filter's form keeps the order.
pub(crate) fn kept(visit: &Visit<'_>) -> Markup {
    html! {
        @for field in ["sort", "order"].into_iter().filter(|field| visit.params.has(field)) {
            input type="hidden" name=(field) value=(visit.params.get(field));
        }
    }
}
