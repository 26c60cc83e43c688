//! `Table`: reads records from CSV that has a title row, or whose key and value are chosen columns.

use std::io::Read;

use super::read::Described;
use crate::client::produce::NewRecord;
use crate::csv::{DELIMITERS, cells, row, written};
use crate::input::Input;

/// What the options say about the file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Columns {
    /// Found in the file if it is not given.
    pub(crate) delimiter: Option<Vec<u8>>,
    pub(crate) has_titles: bool,
    pub(crate) key: Option<Column>,
    /// Without it, the value is all columns but the key's.
    pub(crate) value: Option<Column>,
}

#[derive(Clone, Debug)]
pub(crate) enum Column {
    /// From 0.
    Index(usize),
    Title(String),
}

impl Column {
    /// A number from 1, or a title.
    pub(crate) fn parse(text: &str) -> Result<Column, String> {
        match text.parse::<usize>() {
            Ok(number) => number.checked_sub(1).map(Column::Index).ok_or_else(|| "columns are counted from 1".to_owned()),
            Err(_) => Ok(Column::Title(text.trim().to_owned())),
        }
    }

    fn find(&self, titles: &[String]) -> Result<usize, String> {
        let wanted = match self {
            Column::Index(index) if *index < titles.len() => return Ok(*index),
            Column::Index(index) => return Err(format!("there is no column {}, only {}; -K sets the delimiter", index + 1, titles.len())),
            Column::Title(wanted) => wanted,
        };
        let mut fitting = (0..titles.len()).filter(|index| titles[*index].trim().to_lowercase() == wanted.to_lowercase());
        match (fitting.next(), fitting.next()) {
            (Some(index), None) => Ok(index),
            (Some(first), Some(second)) => {
                Err(format!("columns {} and {} have the title '{wanted}'; give the number", first + 1, second + 1))
            }
            (None, _) => Err(format!("no column has the title '{wanted}'; the titles are {:.200}", format!("{titles:?}"))),
        }
    }
}

pub(super) struct Table {
    columns: Columns,
    null: Option<Vec<u8>>,
    /// Known from the first row on.
    layout: Option<Layout>,
    has_empty_key: bool,
    pub(super) note: Option<&'static str>,
}

struct Layout {
    delimiter: String,
    /// Empty without a title row.
    titles: Vec<String>,
    /// The number of columns, without empty ones at the end of the title row.
    width: usize,
    /// The first row has a space after each delimiter, so such spaces are no part of the fields.
    is_spaced: bool,
    key: Option<usize>,
    value: Option<usize>,
}

impl Table {
    pub(super) fn new(columns: Columns, null: Option<Vec<u8>>) -> Table {
        Table { columns, null, layout: None, has_empty_key: false, note: None }
    }

    /// The next record; `None` at the end of the input. Errors name the line.
    pub(super) fn next(&mut self, input: &mut Input<impl Read>) -> Result<Option<Described>, String> {
        // Why the first row is not the title row, and how many rows were tried.
        let mut first_error = None;
        let mut rows_tried = 0;
        while !input.at_end()? {
            let place = input.line();
            let at_line = |why: String| format!("line {place} of the input: {why}");
            let row = row(input, &self.delimiters()).map_err(at_line)?;
            if row.chars().all(|c| c.is_whitespace() || c == '"' || DELIMITERS.contains(&c)) {
                continue;
            }
            if self.layout.is_none() {
                // Spreadsheets name their delimiter in a first line.
                if let Some(delimiter) = row.strip_prefix("sep=").filter(|rest| rest.len() == 1) {
                    self.columns.delimiter.get_or_insert_with(|| delimiter.into());
                    continue;
                }
                match self.layout_of(&row).map_err(at_line) {
                    Ok(layout) => self.layout = Some(layout),
                    // A title shows which row has the titles, so a heading above them does no harm.
                    Err(why) if self.names_a_title() && rows_tried < ROWS_ABOVE_TITLES_MAX => {
                        first_error.get_or_insert(why);
                        rows_tried += 1;
                        continue;
                    }
                    Err(why) => return Err(first_error.unwrap_or(why)),
                }
                self.note = first_error.take().map(|_| "the lines above the title row are not sent");
            }
            let Some(layout) = &self.layout else { continue };
            let cells = cells(&row, &layout.delimiter, layout.is_spaced);
            // Files that were joined repeat their titles.
            if cells != layout.titles {
                let record = self.record(layout, cells).map_err(at_line)?;
                if record.key.as_ref().is_some_and(Vec::is_empty) && !std::mem::replace(&mut self.has_empty_key, true) {
                    self.note =
                        Some("a row has an empty key, and is sent all the same; if it has units or totals, remove it from the file");
                }
                return Ok(Some(Described { record, place, ..Described::default() }));
            }
        }
        first_error.map_or(Ok(None), Err)
    }

    fn names_a_title(&self) -> bool {
        [&self.columns.key, &self.columns.value].into_iter().any(|column| matches!(column, Some(Column::Title(_))))
    }

    /// The delimiter, or all that are possible while it is not known.
    fn delimiters(&self) -> Vec<String> {
        match (&self.layout, &self.columns.delimiter) {
            (Some(layout), _) => vec![layout.delimiter.clone()],
            (None, Some(given)) => vec![String::from_utf8_lossy(given).into_owned()],
            (None, None) => DELIMITERS.map(String::from).into(),
        }
    }

    fn layout_of(&self, row: &str) -> Result<Layout, String> {
        let mut delimiters = self.delimiters();
        let usual = delimiters[0].clone();
        delimiters.retain(|delimiter| cells(row, delimiter, false).len() > 1);
        if let [first, second, ..] = &delimiters[..] {
            return Err(format!("both {first:?} and {second:?} could separate the columns; name the delimiter with -K"));
        }
        let delimiter = delimiters.pop().unwrap_or(usual);
        let is_spaced = row.contains(&delimiter) && row.split(&delimiter).skip(1).all(|cell| cell.starts_with(' '));
        let first = cells(row, &delimiter, is_spaced);
        let key = self.columns.key.as_ref().map(|column| column.find(&first)).transpose()?;
        let value = self.columns.value.as_ref().map(|column| column.find(&first)).transpose()?;
        let has_titles = self.columns.has_titles || self.names_a_title();
        let titled = first.iter().rposition(|title| !title.trim().is_empty()).filter(|_| has_titles);
        let width = titled.map_or(first.len(), |last| last.max(key.unwrap_or(0)).max(value.unwrap_or(0)) + 1);
        if key.is_some() && value.is_none() && width == 1 {
            return Err(format!("it has no {delimiter:?}, so there is no column for the value; -K sets the delimiter"));
        }
        Ok(Layout { delimiter, titles: if has_titles { first } else { Vec::new() }, width, is_spaced, key, value })
    }

    fn record(&self, layout: &Layout, mut cells: Vec<String>) -> Result<NewRecord, String> {
        while cells.len() > layout.width && cells.last().is_some_and(String::is_empty) {
            cells.pop();
        }
        // With a delimiter too many or too few, the key would come from the wrong column.
        if cells.len() < layout.width || cells.len() > layout.width.max(layout.titles.len()) {
            let first = if layout.titles.is_empty() { "first row" } else { "title row" };
            let hint = format!("a field that contains {:?} needs quotes", layout.delimiter);
            return Err(format!(
                "the {first} has {} columns, but this row has {}; {hint}",
                layout.width.max(layout.titles.len()),
                cells.len()
            ));
        }
        let key = layout.key.map(|index| cells[index].clone());
        let is_value = |index: usize| layout.value.map_or(layout.key != Some(index), |value| value == index);
        let chosen: Vec<&String> = cells.iter().enumerate().filter(|(index, _)| is_value(*index)).map(|(_, cell)| cell).collect();
        let value = match chosen[..] {
            [only] => only.clone(),
            _ => chosen.iter().map(|cell| written(cell, &layout.delimiter)).collect::<Vec<_>>().join(&layout.delimiter),
        };
        let bytes = |text: String| Some(text.into_bytes()).filter(|bytes| self.null.as_ref() != Some(bytes));
        Ok(NewRecord { key: key.and_then(bytes), value: bytes(value), ..NewRecord::default() })
    }
}

const ROWS_ABOVE_TITLES_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn by(key: &str, value: &str) -> Columns {
        let column = |text: &str| (!text.is_empty()).then(|| Column::parse(text).unwrap());
        Columns { key: column(key), value: column(value), ..Columns::default() }
    }

    /// Each record as `KEY -> VALUE`.
    fn read(columns: Columns, file: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
        let mut table = Table::new(columns, Some(b"NULL".to_vec()));
        let mut input = Input::new(file.as_ref(), true);
        let text = |bytes: Option<Vec<u8>>| bytes.map_or("(null)".to_owned(), |bytes| String::from_utf8(bytes).unwrap());
        let mut all = Vec::new();
        while let Some(one) = table.next(&mut input)? {
            all.push(format!("{} -> {}", text(one.record.key), text(one.record.value)));
        }
        Ok(all)
    }

    #[test]
    fn a_table_is_the_same_however_it_was_saved() {
        for file in [
            "item,id\nlamp,007\n\"5\"\" disk, \nred\",8\n",
            "\u{feff}Item;ID\r\nlamp;007\r\n\"5\"\" disk, \nred\";8",
            "sep=|\nitem|id\rlamp|007\r\"5\"\" disk, \nred\"|8\r",
            "Orders of May\n\n\"item\"\t\"id\"\t\n\"lamp\"\t\"007\"\t\n\t\t\n\"5\"\" disk, \nred\"\t\"8\"\t\n\n",
            "id, item\n007, lamp\nid, item\n8, \"5\"\" disk, \nred\"\n",
        ] {
            assert_eq!(read(by("id", ""), file).unwrap(), ["007 -> lamp", "8 -> 5\" disk, \nred"], "{file:?}");
        }
    }

    #[test]
    fn columns_are_chosen_by_title_or_number() {
        let file = "a,b,c\n1,\"x,y\",5\" disk\n2,NULL,\n";
        assert_eq!(read(by("a", ""), file).unwrap(), ["1 -> \"x,y\",\"5\"\" disk\"", "2 -> NULL,"]);
        assert_eq!(read(by("3", "b"), file).unwrap(), ["5\" disk -> x,y", " -> (null)"]);
        assert_eq!(read(by("2", "1"), file).unwrap(), ["b -> a", "x,y -> 1", "(null) -> 2"]);
        assert_eq!(read(Columns { has_titles: true, ..by("", "") }, "a;b\n1;2\n").unwrap(), ["(null) -> 1;2"]);
    }

    #[test]
    fn what_could_be_misread_is_refused_with_its_line() {
        for (key, file, words) in [
            ("id", &b"sku,n\n1,2\n"[..], "line 1 of the input: no column has the title 'id'; the titles are [\"sku\", \"n\"]"),
            ("id", b"id,n,ID\n", "columns 1 and 3"),
            ("id", b"n,id\n1,2\n\n1,5,3\n", "line 4 of the input: the title row has 2 columns, but this row has 3"),
            ("id", b"n,id\nTotal\n", "line 2"),
            ("2", b"a;1,5\n", "name the delimiter with -K"),
            ("3", b"a,b\n", "no column 3, only 2"),
            ("1", b"a b\n", "no column for the value"),
            ("id", b"id,n\n1,\"open\n2,b\n", "line 2 of the input: the input ends inside quotes"),
            ("id", b"id,n\n1,K\xe4se\n", "line 2 of the input: it is not UTF-8"),
        ] {
            let why = read(by(key, ""), file).unwrap_err();
            assert!(why.contains(words), "{why}");
        }
    }
}
