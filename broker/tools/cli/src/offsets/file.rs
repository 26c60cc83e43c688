//! Parses offsets files: the CSV of Kafka's tool, printed tables, JSON, and the same after editing in a spreadsheet.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::client::Partition;
use crate::csv;

/// Titles of the column with the offset to commit, in order of preference: a plan has the new and the old offset.
const OFFSET_TITLES: [&str; 7] = ["after", "new-offset", "offset", "committed", "committed-offset", "current-offset", "offsets"];
/// Number of rows in which column titles are looked for; a file may begin with a title of its own.
const TITLE_ROWS_MAX: usize = 20;

/// Index of each column.
#[derive(Clone, Copy, Debug)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
}

/// Reads the offsets of a group from a file. If the file has offsets of a single other group, those are used. Errors name the line and the
/// cause.
pub(crate) fn read(text: &str, group: &str) -> Result<BTreeMap<Partition, i64>, String> {
    let rows = if text.trim_start().starts_with(['[', '{']) { of_json(text)? } else { of_table(text)? };
    let groups: BTreeSet<&str> = rows.iter().filter_map(|row| row.group.as_deref()).collect();
    if groups.len() > 1 && !groups.contains(group) {
        let all: Vec<&str> = groups.into_iter().collect();
        return Err(format!("has offsets of groups {}, but none of '{group}'", all.join(", ")));
    }
    let one = groups.len() <= 1;
    let mut offsets: BTreeMap<Partition, (i64, String)> = BTreeMap::new();
    for row in rows.iter().filter(|row| one || row.group.as_deref() == Some(group)) {
        // A partition without an offset is not changed.
        let Some(offset) = row.offset else { continue };
        if let Some((other, at)) = offsets.insert(row.partition.clone(), (offset, row.at.clone()))
            && other != offset
        {
            let (topic, partition) = &row.partition;
            return Err(format!("{}: topic '{topic}' partition {partition} has offset {offset}, but {other} in {at}", row.at));
        }
    }
    match offsets.is_empty() {
        true => Err("has no line with TOPIC PARTITION OFFSET".into()),
        false => Ok(offsets.into_iter().map(|(partition, (offset, _))| (partition, offset)).collect()),
    }
}

/// A CSV row that Kafka's tool can read.
pub(crate) fn csv_line(partition: &Partition, offset: i64) -> String {
    format!("{},{},{offset}", partition.0, partition.1)
}

struct Row {
    /// Its place in the file, for errors.
    at: String,
    group: Option<String>,
    partition: Partition,
    offset: Option<i64>,
}

fn of_table(text: &str) -> Result<Vec<Row>, String> {
    // Spreadsheets add a line that names the separator; people add comments.
    let is_row = |line: &str| !line.is_empty() && !line.starts_with('#') && !line.starts_with("sep=");
    let lines: Vec<(usize, &str)> =
        text.lines().enumerate().map(|(i, line)| (i + 1, line)).filter(|(_, line)| is_row(line.trim())).collect();
    let titles = lines.iter().take(TITLE_ROWS_MAX).position(|(_, line)| {
        let titles = titles(line, separator(line));
        titles.iter().any(|t| t == "topic") && titles.iter().any(|t| t == "partition")
    });
    let (separator, columns, rows) = match titles {
        Some(at) => {
            let separator = separator(lines[at].1);
            (separator, Some(columns(lines[at], separator)?), &lines[at + 1..])
        }
        None => (lines.first().and_then(|(_, line)| separator(line)), None, &lines[..]),
    };
    let mut read = Vec::new();
    for (number, line) in rows {
        let fields = fields(line, separator);
        // Tools repeat the titles for every group.
        let repeated = titles.is_some_and(|at| line.trim() == lines[at].1.trim());
        if repeated || fields.iter().all(String::is_empty) {
            continue;
        }
        let columns = columns.unwrap_or(match fields.len() {
            // The group is the first column when Kafka's tool exports several groups.
            4 if number_of::<i32>(&fields[2]).is_some() && number_of::<i32>(&fields[1]).is_none() => {
                Columns { group: Some(0), topic: 1, partition: 2, offset: 3 }
            }
            _ => Columns { group: None, topic: 0, partition: 1, offset: 2 },
        });
        read.push(row(format!("line {number}"), &fields, columns).map_err(|why| format!("line {number}: '{}' {why}", line.trim()))?);
    }
    Ok(read)
}

fn row(at: String, fields: &[String], columns: Columns) -> Result<Row, String> {
    let field = |at: usize| fields.get(at).map(String::as_str).filter(|field| !field.is_empty());
    let (Some(topic), Some(partition)) = (field(columns.topic), field(columns.partition)) else {
        return Err("is not TOPIC PARTITION OFFSET".into());
    };
    let offset = match field(columns.offset) {
        // The group has no committed offset there.
        Some("-") => None,
        Some(offset) => Some(whole::<i64>("offset", offset)?),
        None => return Err("has no offset".into()),
    };
    let group = columns.group.and_then(field).map(str::to_string);
    Ok(Row { at, group, partition: (topic.to_string(), whole("partition", partition)?), offset })
}

fn whole<T: std::str::FromStr>(what: &str, text: &str) -> Result<T, String> {
    // Some programs write 5 as 5.0.
    let digits = text.strip_suffix(".0").unwrap_or(text);
    match number_of(digits) {
        Some(number) => Ok(number),
        None if text.starts_with(|c: char| c.is_ascii_digit()) && text.contains(['E', 'e', '.', ',']) => {
            Err(format!("has the {what} {text}: write all digits without separators (spreadsheets abbreviate large numbers)"))
        }
        None => Err(format!("has the {what} '{text}', which is not a whole number of at least 0")),
    }
}

fn number_of<T: std::str::FromStr>(text: &str) -> Option<T> {
    // `parse` accepts a sign.
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

fn titles(line: &str, separator: Option<char>) -> Vec<String> {
    fields(line, separator).iter().map(|title| title.to_lowercase().replace([' ', '_'], "-")).collect()
}

fn columns((number, line): (usize, &str), separator: Option<char>) -> Result<Columns, String> {
    let titles = titles(line, separator);
    let of = |wanted: &str| titles.iter().position(|title| title == wanted);
    let offset = OFFSET_TITLES.iter().find_map(|title| of(title));
    match (of("topic"), of("partition"), offset) {
        (Some(topic), Some(partition), Some(offset)) => Ok(Columns { group: of("group"), topic, partition, offset }),
        _ => Err(format!("line {number}: '{}' has no column for offsets; name it OFFSET", line.trim())),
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
fn of_json(text: &str) -> Result<Vec<Row>, String> {
    let value: Value = serde_json::from_str(text).map_err(|error| format!("is not valid JSON: {error}"))?;
    let mut rows = Vec::new();
    collect(&value, None, &mut rows)?;
    Ok(rows)
}

fn collect(value: &Value, group: Option<&str>, rows: &mut Vec<Row>) -> Result<(), String> {
    match value {
        Value::Array(all) => all.iter().try_for_each(|value| collect(value, group, rows)),
        Value::Object(object) => {
            let group = object.get("group").and_then(Value::as_str).or(group);
            let offset = OFFSET_TITLES.iter().find_map(|title| object.get(*title));
            if let (Some(topic), Some(partition), Some(offset)) =
                (object.get("topic").and_then(Value::as_str), object.get("partition"), offset)
            {
                let at = format!("object {} ({topic}, {partition})", rows.len() + 1);
                let partition = partition.as_i64().and_then(|p| i32::try_from(p).ok()).filter(|p| *p >= 0);
                let offset = if offset.is_null() { Some(None) } else { offset.as_i64().filter(|o| *o >= 0).map(Some) };
                let (Some(partition), Some(offset)) = (partition, offset) else {
                    return Err(format!("{at}: partition and offset must be whole numbers of at least 0"));
                };
                rows.push(Row { at, group: group.map(str::to_string), partition: (topic.to_string(), partition), offset });
                return Ok(());
            }
            let has = |name: &str| object.get(name).is_some_and(|value| !value.is_array() && !value.is_object());
            let fields = [
                ("topic", object.get("topic").is_some_and(Value::is_string)),
                ("partition", has("partition")),
                ("offset", OFFSET_TITLES.into_iter().any(has)),
            ];
            if let [(missing, _)] = Vec::from_iter(fields.into_iter().filter(|(_, is_there)| !is_there))[..] {
                return Err(format!("object {}: has no {missing}", rows.len() + 1));
            }
            object.values().filter(|value| value.is_array() || value.is_object()).try_for_each(|value| collect(value, group, rows))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert_eq!(super::read(&text, "g"), Err(format!("object 2: has no {missing}")));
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
            // What Kafka's tools print.
            format!("\nGROUP TOPIC PARTITION NEW-OFFSET\ng {LONG} 0 5\ng t 1 6\n"),
            format!(
                "GROUP TOPIC PARTITION CURRENT-OFFSET LAG\ng {LONG} 0 5 4\ng t 1 6 3\n\nGROUP TOPIC PARTITION CURRENT-OFFSET LAG\nh t 1 9 0\n"
            ),
            // After a spreadsheet.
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
            ("[{]", "is not valid JSON"),
            (r#"[{"topic":"t","partition":0,"offset":-4}]"#, "object 1 (t, 0): partition and offset must be whole numbers"),
        ] {
            let error = read(text, "g").expect_err(text);
            assert!(error.starts_with(why), "{text:?}: {error}");
        }
    }

    #[test]
    fn what_is_written_reads_back() {
        let offsets = wanted().expect("offsets");
        let text: String = offsets.iter().map(|(partition, offset)| csv_line(partition, *offset) + "\n").collect();
        assert_eq!(read(&text, "g"), Ok(offsets));
    }
}
