//! Parses offsets files: the CSV of Kafka's tool, printed tables, JSON, and the same after editing in a spreadsheet.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::TopicId;
use serde_json::Value;

use super::columns::{self, Cell, Column, Row, number_of};
use crate::client::{Cluster, Partition};
use crate::csv;
use crate::failure::Failure;
use crate::input::Input;

/// Number of rows in which the first column titles are looked for; a file may begin with a title of its own.
const TITLE_ROWS_MAX: usize = 20;

/// What a file says for one group.
#[derive(Debug, Default)]
pub(crate) struct Offsets {
    offsets: BTreeMap<Partition, i64>,
    /// Names of topics with the ids that the file gives them.
    ids: BTreeSet<(String, String)>,
}

impl Offsets {
    /// The offsets, unless a topic is no longer the one that the file was made of.
    pub(crate) fn checked(self, cluster: &mut Cluster) -> Result<BTreeMap<Partition, i64>, Failure> {
        for (name, id) in &self.ids {
            let present = coreline_reports::topic::find(cluster, name)?.map(|topic| TopicId(topic.id.into_bytes()).to_string());
            if let Some(present) = present.filter(|present| present != id) {
                return Err(Failure::Failed(format!("the file is of another topic '{name}', with the id {id}; this one has {present}")));
            }
        }
        Ok(self.offsets)
    }
}

/// The rows of a file, and all groups that it names, also those without rows.
#[derive(Default)]
struct Found {
    rows: Vec<Row>,
    groups: BTreeSet<String>,
}

/// Reads the offsets of a group from a file. If the file has offsets of a single other group, those are used. Errors name the line and the
/// cause.
pub(crate) fn read(text: &str, group: &str) -> Result<Offsets, String> {
    let Found { mut rows, mut groups } = if text.trim_start().starts_with(['[', '{']) { of_json(text)? } else { of_table(text)? };
    groups.extend(rows.iter().filter_map(|row| row.group.clone()));
    if groups.len() > 1 && !groups.contains(group) {
        let why =
            if group.is_empty() { "and only those of one can apply; keep its rows".to_owned() } else { format!("but none of '{group}'") };
        return Err(format!("has offsets of groups {}, {why}", Vec::from_iter(groups).join(", ")));
    }
    if let Some(row) = rows.iter().find(|row| row.group.is_none()).filter(|_| groups.iter().any(|named| named != group)) {
        return Err(format!("{}: has no group, although other rows have one; fill it in", row.at));
    }
    rows.retain(|row| groups.len() <= 1 || row.group.as_deref() == Some(group));
    let (mut offsets, mut doubts) = (BTreeMap::<Partition, (i64, &str)>::new(), BTreeMap::new());
    for row in &rows {
        for (title, text) in &row.doubts {
            if let Some(other) = doubts.insert(title, text).filter(|other| *other != text) {
                let how = "name it GROUP if these are groups, or else NOTE";
                return Err(format!(
                    "{}: '{title}' is '{text}' here and '{other}' before, and may say whose offset this is; {how}",
                    row.at
                ));
            }
        }
        let (Some(offset), Row { topic, partition, .. }) = (row.offset, row) else { continue };
        if let Some((other, at)) = offsets.insert((topic.clone(), *partition), (offset, &row.at)).filter(|(other, _)| *other != offset) {
            return Err(format!("{}: topic '{topic}' partition {partition} has offset {offset}, but {other} in {at}", row.at));
        }
    }
    if offsets.is_empty() {
        let whose = if groups.len() > 1 { format!(" for group '{group}'") } else { String::new() };
        return Err(format!("has no line with TOPIC PARTITION OFFSET{whose}"));
    }
    let ids = rows.iter().filter_map(|row| Some((row.topic.clone(), row.topic_id.clone()?))).collect();
    Ok(Offsets { offsets: offsets.into_iter().map(|(partition, (offset, _))| (partition, offset)).collect(), ids })
}

/// A CSV row that Kafka's tool can read.
pub(crate) fn csv_line(partition: &Partition, offset: i64) -> String {
    format!("{},{},{offset}", partition.0, partition.1)
}

/// A line of column titles.
struct Titles {
    separator: Option<char>,
    names: Vec<String>,
    columns: Vec<Column>,
}

impl Titles {
    fn of(line: &str) -> Option<Titles> {
        // A quick look spares most rows the rest.
        line.to_ascii_lowercase().contains("partition").then_some(())?;
        let separator = separator(line);
        let names = fields(line, separator);
        let columns = columns::of(names.iter().map(String::as_str));
        (columns.contains(&Column::Topic) && columns.contains(&Column::Partition)).then_some(Titles { separator, names, columns })
    }

    /// Those of a file without any. The group is the first column when Kafka's tool exports several groups.
    fn implied(separator: Option<char>, fields: &[String]) -> Titles {
        let has_group = fields.len() == 4 && number_of::<i32>(&fields[2]).is_some() && number_of::<i32>(&fields[1]).is_none();
        let known = [Column::Group, Column::Topic, Column::Partition, Column::Offset].into_iter().skip(usize::from(!has_group));
        let columns = known.chain(std::iter::repeat(Column::Unknown)).take(fields.len().max(3)).collect();
        Titles { separator, names: (1..=fields.len().max(3)).map(|number| format!("column {number}")).collect(), columns }
    }
}

/// The group of a line that heads a table: as `group describe` prints it, as rpk does, or as a person writes it.
fn heading(line: &str) -> Option<&str> {
    let line = line.trim_matches([',', ';', '\t', ' ', '"']);
    let after = |start: &str| line.get(..start.len()).filter(|head| head.eq_ignore_ascii_case(start)).map(|_| &line[start.len()..]);
    let rest = after("group").or_else(|| after("consumer group")).filter(|rest| rest.starts_with([' ', '\t', ':', ',', ';']))?;
    let name = rest.trim_start_matches([' ', '\t', ':', ',', ';', '"']);
    match name.rsplit_once(": ") {
        Some((name, state)) if state.contains(" member") => Some(name),
        _ => Some(name.trim_matches('\'')).filter(|name| !name.is_empty() && !name.contains([' ', '\t', ',', ';'])),
    }
}

/// What tools say between their tables.
fn is_message(line: &str) -> bool {
    ["Consumer group '", "Warning: Consumer group '", "coreline: "].iter().any(|start| line.starts_with(start))
}

fn of_table(text: &str) -> Result<Found, String> {
    // Spreadsheets add a line that names the separator; people add comments.
    let is_row = |line: &str| !line.is_empty() && !line.starts_with("sep=") && !is_message(line);
    let is_comment = |line: &str| line.starts_with('#') && !line[1..].starts_with([',', ';', '\t']);
    let all = numbered_rows(text)?;
    let lines = Vec::from_iter(
        all.iter().map(|(number, line)| (*number, line.as_str())).filter(|(_, line)| is_row(line.trim()) && !is_comment(line.trim())),
    );
    let has_titles =
        lines.iter().filter(|(_, line)| heading(line).is_none()).take(TITLE_ROWS_MAX).any(|(_, line)| Titles::of(line).is_some());
    // `kafka-get-offsets.sh` prints TOPIC:PARTITION:OFFSET.
    let first = lines.first().map_or("", |(_, line)| line.trim());
    let plain_separator = separator(first).or(Some(':').filter(|_| first.matches(':').count() == 2 && !first.contains(' ')));
    let (mut found, mut titles, mut group, mut is_in_table) = (Found::default(), None::<Titles>, None, !has_titles);
    for (number, line) in lines {
        let wrong = |why: String| format!("line {number}: '{}' {why}", line.trim());
        // Tools repeat the titles for every group, with other widths.
        if let Some(new) = Titles::of(line).filter(|_| has_titles) {
            if !new.columns.iter().any(|column| matches!(column, Column::Offset | Column::Planned)) {
                return Err(wrong("has no column for offsets; name it OFFSET".into()));
            }
            (titles, is_in_table) = (Some(new), true);
            continue;
        }
        if let Some(name) = heading(line) {
            found.groups.insert(name.to_owned());
            (group, is_in_table) = (Some(name), is_in_table && !line.starts_with("GROUP "));
            continue;
        }
        let fields = fields(line, titles.as_ref().map_or(plain_separator, |titles| titles.separator));
        if !is_in_table || fields.iter().all(String::is_empty) {
            continue;
        }
        let implied = titles.is_none().then(|| Titles::implied(plain_separator, &fields));
        let Some(Titles { names, columns, .. }) = titles.as_ref().or(implied.as_ref()) else { continue };
        let is_spaced = titles.as_ref().is_some_and(|titles| titles.separator.is_none());
        for fields in rows_in(&fields, columns, (titles.is_some(), is_spaced)).map_err(wrong)? {
            let cell = |(place, (column, title)): (usize, (&Column, _))| Cell {
                column: *column,
                title: String::as_str(title),
                text: fields.get(place).map_or("", String::as_str),
            };
            let cells = Vec::from_iter(columns.iter().zip(names).enumerate().map(cell));
            // Kafka's tool has such a row for a member without partitions.
            if cells.iter().filter(|cell| matches!(cell.column, Column::Topic | Column::Partition)).all(|cell| cell.text == "-") {
                continue;
            }
            let row = columns::row(format!("line {number}"), &cells).map_err(wrong)?;
            found.rows.push(Row { group: row.group.clone().or_else(|| group.map(str::to_owned)), ..row });
        }
    }
    Ok(found)
}

/// The rows of a text with the numbers of their first lines. A quoted field may have line ends.
fn numbered_rows(text: &str) -> Result<Vec<(u64, String)>, String> {
    let (mut input, delimiters, mut rows) = (Input::new(text.as_bytes(), false), [",", ";", "\t"].map(String::from), Vec::new());
    while input.fill(1)? {
        let number = input.line();
        rows.push((number, csv::row(&mut input, &delimiters).map_err(|why| format!("line {number}: {why}"))?));
    }
    Ok(rows)
}

/// The rows among the fields of one line. No field is dropped that may be a part of the offset, or of another row.
fn rows_in<'a>(fields: &'a [String], columns: &[Column], (has_titles, is_spaced): (bool, bool)) -> Result<Vec<&'a [String]>, String> {
    let is_number = |field: &String| number_of::<u64>(field).is_some();
    if !has_titles && fields.iter().zip(columns).any(|(field, column)| *column == Column::Unknown && is_number(field)) {
        return Err("has a number after the offset; write offsets without separators, or add a line with the titles of the columns".into());
    }
    let ends_with_remark = matches!(columns.last(), Some(Column::Remark | Column::Unknown));
    match fields.split_at_checked(columns.len()) {
        Some((_, further)) if further.iter().all(String::is_empty) => Ok(vec![fields]),
        // A remark may have the separator in it.
        Some(([.., last], _)) if ends_with_remark && !is_number(last) => Ok(vec![fields]),
        // Some releases of Kafka's tool print a plan without line ends.
        Some(_) if is_spaced && fields.len().is_multiple_of(columns.len()) => Ok(fields.chunks(columns.len()).collect()),
        Some(_) => {
            Err(format!("has {} fields under {} titles; write offsets without separators, one in each line", fields.len(), columns.len()))
        }
        None => Ok(vec![fields]),
    }
}

/// The field separator; `None` for spaces.
fn separator(line: &str) -> Option<char> {
    ['\t', ';', ','].into_iter().find(|separator| fields(line, Some(*separator)).len() > 1)
}

/// The fields of a line, without quotes and surrounding spaces.
fn fields(line: &str, separator: Option<char>) -> Vec<String> {
    match separator {
        Some(separator) => csv::cells(line, &separator.to_string(), false).iter().map(|field| field.trim().to_string()).collect(),
        None => line.split_whitespace().map(|field| field.trim_matches('"').to_string()).collect(),
    }
}

/// Reads JSON as printed by these commands or accepted by Kafka's tools: every object with a topic, a partition and an offset.
fn of_json(text: &str) -> Result<Found, String> {
    let mut found = Found::default();
    for value in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        collect(&value.map_err(|error| format!("is not valid JSON: {error}"))?, (&[], ""), &mut found)?;
    }
    Ok(found)
}

/// `outer` are the fields of the objects around a value, and `path` the names under which it stands in them. Both may name its group.
fn collect(value: &Value, (outer, path): (&[Cell<'_>], &str), found: &mut Found) -> Result<(), String> {
    let object = match value {
        Value::Array(all) => return all.iter().try_for_each(|value| collect(value, (outer, path), found)),
        Value::Object(object) => object,
        _ => return Ok(()),
    };
    let (nested, plain): (Vec<_>, Vec<_>) = object.iter().partition(|(_, value)| value.is_array() || value.is_object());
    let columns = columns::of(plain.iter().map(|(name, _)| name.as_str()));
    let text = |((_, value), column): (&(&String, &Value), &Column)| match value {
        Value::String(text) => text.clone(),
        Value::Null if matches!(column, Column::Offset | Column::Planned) => "-".to_owned(),
        Value::Null => String::new(),
        other => other.to_string(),
    };
    let texts = Vec::from_iter(plain.iter().zip(&columns).map(text));
    let own = plain.iter().zip(&columns).zip(&texts).map(|(((title, _), column), text)| Cell { column: *column, title, text });
    let mut cells = Vec::from_iter(own.chain(outer.iter().copied()));
    let has = |kinds: &[Column]| columns.iter().any(|column| kinds.contains(column));
    let needed =
        [("topic", has(&[Column::Topic])), ("partition", has(&[Column::Partition])), ("offset", has(&[Column::Offset, Column::Planned]))];
    let number = found.rows.len() + 1;
    match Vec::from_iter(needed.into_iter().filter(|(_, is_there)| !is_there))[..] {
        [] => {
            cells.push(Cell { column: Column::Unknown, title: "the enclosing name", text: path });
            let row = columns::row(format!("object {number}"), &cells).map_err(|why| format!("object {number}: {why}"))?;
            found.rows.push(row);
            Ok(())
        }
        [(missing, _)] => Err(format!("object {number}: has no {missing}")),
        _ => {
            let topic = cells.iter().find(|cell| cell.column == Column::Topic).map(|cell| cell.text);
            cells.retain(|cell| matches!(cell.column, Column::Group | Column::Unknown) && Some(cell.text) != topic);
            found
                .groups
                .extend(cells.iter().filter(|cell| cell.column == Column::Group && !cell.text.is_empty()).map(|cell| cell.text.to_owned()));
            nested.into_iter().try_for_each(|(name, value)| {
                let is_topic = value.as_array().is_some_and(|all| all.iter().all(|one| one["topic"] == **name));
                collect(value, (&cells, &if is_topic { path.to_owned() } else { format!("{path}/{name}") }), found)
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, group: &str) -> Result<BTreeMap<Partition, i64>, String> {
        super::read(text, group).map(|file| file.offsets)
    }

    fn wanted() -> Result<BTreeMap<Partition, i64>, String> {
        Ok(BTreeMap::from([(("order-service-payment-events.v1".to_string(), 0), 5), (("t".to_string(), 1), 6)]))
    }

    #[test]
    fn no_incomplete_object_is_dropped() {
        for (object, missing) in [
            (r#""partition":1,"offset":2"#, "topic"),
            (r#""topic":"t","offset":2"#, "partition"),
            (r#""topic":"t","partition":1,"ofset":2"#, "offset"),
        ] {
            let text = format!(r#"[{{"topic":"t","partition":0,"offset":1}},{{{object}}}]"#);
            assert_eq!(read(&text, "g"), Err(format!("object 2: has no {missing}")));
        }
    }

    #[test]
    fn every_form_of_the_same_offsets_reads_the_same() {
        const LONG: &str = "order-service-payment-events.v1";
        for text in [
            // Kafka's own export, with the group when there are several.
            format!("\"{LONG}\",0,5\nt,1,6\n\n"),
            format!("g,\"{LONG}\",0,5\ng,t,1,6\nother,t,1,9\n"),
            // What is printed here.
            format!("TOPIC  PARTITION  OFFSET  NOTE\n{LONG}  0  5  -\nt  1  6  some words, and more\n"),
            format!("TOPIC  PARTITION  BEFORE  AFTER  LAG\n{LONG}  0  80  5  1\nt  1  -  6  1\n"),
            format!(
                "group g: Empty, classic, 0 members\nTOPIC  PARTITION  COMMITTED  START  END\n{LONG}  0  5  0  9\nt  1  6  0  9\nu  0  -  0  9\n"
            ),
            format!("topic,partition,offset,note\n{LONG},0,5,\"it was\nt,2,900,once\"\nt,1,6,a, b\n"),
            // What Kafka's tools print.
            format!("\nGROUP TOPIC PARTITION NEW-OFFSET\ng {LONG} 0 5     g t 1 6\n"),
            format!("\nGROUP TOPIC PARTITION NEW-OFFSET\ng {LONG} 0 5\ng t 1 6\n"),
            format!(
                "GROUP TOPIC PARTITION CURRENT-OFFSET LAG\ng {LONG} 0 5 4\ng t 1 6 3\n\nGROUP TOPIC PARTITION CURRENT-OFFSET LAG\nh t 1 9 0\n"
            ),
            format!("TOPIC  PARTITION  BEFORE  START  END  RECORDS\n{LONG}  0  0  5  9  5\nt  1  2  6  9  4\n"),
            format!(
                "group a b: Empty, classic, 0 members, coordinator 1, total lag 4\nTOPIC  PARTITION  COMMITTED  START\nt  1  9  0\n\n\
                 group g: Stable, classic, 1 member, coordinator 1, total lag 4\nTOPIC   PARTITION  COMMITTED  START\n{LONG}  0  5  0\nt  1  6  0\n"
            ),
            format!(
                "\nConsumer group 'h' has no active members.\n\nGROUP  TOPIC  PARTITION  CURRENT-OFFSET  CONSUMER-ID\nh  t  1  9  -\n\n\
                 GROUP TOPIC    PARTITION CURRENT-OFFSET CONSUMER-ID\ng {LONG} 0 5 a-1\ng t 1 6 b-2\ng - - - c-3\n"
            ),
            format!("{LONG}:0:5\nt:1:6\n"),
            // What rpk prints.
            format!(
                "GROUP        h\nSTATE        Empty\n\nTOPIC  PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  MEMBER-ID\nt  0  9  9\n\n\
                 GROUP        g\nSTATE        Empty\n\nTOPIC  PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  MEMBER-ID\n{LONG}  0  5  9\nt  1  6  9\n"
            ),
            // After a spreadsheet.
            format!("#,Consumer Group,Topic Name,Partition,Current Offset,Comment\n1,g,{LONG},0,5,a\n2,h,t,0,9,b\n3,g,t,1,6,c\n"),
            format!("Topic,Partition,Offset,Committed,Cluster\n{LONG},0,5,5,east\nt,1,6,6,east\n"),
            format!(
                r#"{{"groupId":"g","topic":"{LONG}","partition":0,"offset":5}} {{"groupId":"h","topic":"t","partition":0,"offset":9}}
                {{"group_id":"g","topic":"t","partition":1,"currentOffset":6}}"#
            ),
            format!("Offsets of Monday;;\n;;\n\"Topic\";\"Partition\";\"Offset\"\n{LONG};0;5\n;;\nt;1;6\n"),
            format!("sep=;\n{LONG};0;5\nt;1;6.0\n"),
            format!("topic\tpartition\toffset\n{LONG}\t0\t5\nt\t1\t6"),
            format!("Offset, Topic , PARTITION\n5, {LONG} , 0\n6,t,1\n"),
            format!("# a note\n{LONG} 0 5\n\n  t   1   6\n"),
            // JSON of `offsets get`, `group reset`, `group describe`, and of Kafka's tools.
            format!(r#"[{{"topic":"{LONG}","partition":0,"offset":5,"metadata":""}},{{"topic":"t","partition":1,"offset":6}}]"#),
            format!(
                r#"[{{"topic":"{LONG}","partition":0,"before":9,"after":5,"lag":0}},{{"topic":"t","partition":1,"before":null,"after":6}}]"#
            ),
            format!(
                r#"[{{"group":"g","partitions":[{{"topic":"{LONG}","partition":0,"committed":5}},{{"topic":"t","partition":1,"committed":6}},{{"topic":"u","partition":1,"committed":null}}]}}]"#
            ),
            format!(
                r#"{{"version":1,"partitions":[{{"topic":"{LONG}","partition":0,"offset":5}},{{"topic":"t","partition":1,"offset":6}}]}}"#
            ),
        ] {
            assert_eq!(read(&text, "g"), wanted(), "{text}");
        }
    }

    #[test]
    fn mistakes_name_the_line_and_the_cause() {
        for (text, why) in [
            ("", "has no line with TOPIC PARTITION OFFSET"),
            ("t\n", "line 1: 't' is not TOPIC PARTITION OFFSET"),
            ("t 0\n", "line 1: 't 0' has no offset"),
            ("t 0 1\nt x 1\n", "line 2: 't x 1' has the partition 'x', which is not a whole number"),
            ("t 0 -1\n", "line 1: 't 0 -1' has the offset '-1', which is not"),
            ("t,0,1\nt,1,\n", "line 2: 't,1,' has no offset"),
            ("topic,partition,offset\nt,0,1.23E+12\n", "line 2: 't,0,1.23E+12' has the offset 1.23E+12: write all digits"),
            ("t;0;1.234\n", "line 1: 't;0;1.234' has the offset 1.234: write all digits"),
            ("topic,partition,lag\nt,0,1\n", "line 1: 'topic,partition,lag' has no column for offsets"),
            ("t 0 1\nt 0 2\n", "line 2: topic 't' partition 0 has offset 2, but 1 in line 1"),
            ("a,t,0,1\nb,t,0,2\n", "has offsets of groups a, b, but none of 'g'"),
            ("topic,partition,offset\nt,0,1,002\n", "line 2: 't,0,1,002' has 4 fields under 3 titles"),
            ("t,0,1,002\n", "line 1: 't,0,1,002' has a number after the offset"),
            ("t 0 1 t 1 2\n", "line 1: 't 0 1 t 1 2' has a number after the offset"),
            ("t,0,1\nt,1,2,\"a\nt,2,3\n", "line 2: the input ends inside quotes"),
            ("[{]", "is not valid JSON"),
            (r#"[{"topic":"t","partition":0,"offset":-4}]"#, "object 1: has the offset '-4', which is not a whole number"),
            ("Topic,Partition,Offset,Committed\nt,0,1,2\n", "line 2: 't,0,1,2' has 1 under 'Offset' and 2 under 'Committed'"),
            ("Topic,Partition,Offset,Wanted offset\nt,0,1,2\n", "line 2: 't,0,1,2' has 1 under 'Offset' and 2 under 'Wanted offset'"),
            (r#"{"topic":"t","partition":0,"offset":1,"committed":2}"#, "object 1: has "),
            ("Gruppe;Topic;Partition;Offset\ng;t;0;1\nh;t;1;2\n", "line 3: 'Gruppe' is 'h' here and 'g' before"),
            ("t,0,1,g\nt,1,2,h\n", "line 2: 'column 4' is 'h' here and 'g' before"),
            ("Group,Topic,Partition,Offset\ng,t,0,1\nh,t,1,2\n,t,2,3\n", "line 4: has no group"),
            (
                r#"{"g":[{"topic":"t","partition":0,"offset":1}],"h":[{"topic":"t","partition":1,"offset":1}]}"#,
                "object 2: 'the enclosing name' is '/h' here",
            ),
            (
                "group g: Empty, classic, 0 members\n\ngroup h: Empty, classic, 0 members\nTOPIC PARTITION COMMITTED\nt 0 1\n",
                "has no line with TOPIC PARTITION OFFSET for group 'g'",
            ),
            (
                r#"[{"group":"g","partitions":[]},{"group":"h","partitions":[{"topic":"t","partition":0,"committed":1}]}]"#,
                "has no line with TOPIC PARTITION OFFSET for group 'g'",
            ),
        ] {
            let error = read(text, "g").expect_err(text);
            assert!(error.starts_with(why), "{text:?}: {error}");
        }
        assert_eq!(
            read("a,t,0,1\nb,t,0,2\n", ""),
            Err("has offsets of groups a, b, and only those of one can apply; keep its rows".into())
        );
    }

    #[test]
    fn what_is_written_reads_back() {
        let offsets = wanted().expect("offsets");
        let text: String = offsets.iter().map(|(partition, offset)| csv_line(partition, *offset) + "\n").collect();
        assert_eq!(read(&text, "g"), Ok(offsets));
    }
}
