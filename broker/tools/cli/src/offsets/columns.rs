//! Decides what the cells of one row of offsets mean, by their titles: those of a table, or the names in a JSON object. Pure.
//!
//! A cell that may decide what the row means is understood, or kept as a doubt. It is never dropped.

/// What a title stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Column {
    Group,
    Topic,
    TopicId,
    Partition,
    /// The offset that a plan sets. It counts before the present one.
    Planned,
    Offset,
    /// It is known to say nothing about the offset to set, or whose it is.
    Remark,
    /// It is not known, and sounds like an offset to set.
    OtherOffset,
    Unknown,
}

/// Titles without case, spaces and punctuation.
const TITLES: [(Column, &str); 6] = [
    (Column::Group, "group groups groupid groupname consumergroup consumergroups consumergroupid consumergroupname sharegroup"),
    (Column::Topic, "topic topicname"),
    (Column::TopicId, "topicid"),
    (Column::Partition, "partition partitionid partitionindex partitionnumber partitionno"),
    (Column::Planned, "after newoffset targetoffset resetto"),
    (Column::Offset, "offset offsets committed committedoffset commitoffset currentoffset consumeroffset groupoffset"),
];
/// A title with one of these words is that of a remark.
const REMARKS: &str = "lag end start begin beginning earliest latest first last high low watermark log before old previous prior records \
                       messages size member client host instance epoch leader time timestamp date at note notes comment comments remark \
                       remarks metadata state status error";
/// Titles of remarks that are written as one word.
const JOINED_REMARKS: &str = "consumerid consumerinstanceid clientid memberid instanceid endoffset logendoffset logstartoffset";

/// The words of a title in lower case, also of `groupId`.
fn words(title: &str) -> Vec<String> {
    let (mut spaced, mut was_lower) = (String::new(), false);
    for c in title.chars() {
        spaced.extend((was_lower && c.is_uppercase()).then_some(' '));
        spaced.push(if c.is_alphanumeric() { c } else { ' ' });
        was_lower = c.is_lowercase();
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}

/// The meanings of the titles of one table or object.
pub(super) fn of<'a>(titles: impl Iterator<Item = &'a str>) -> Vec<Column> {
    let all = Vec::from_iter(titles.map(words));
    let is_in = |list: &str, word: &str| list.split_whitespace().any(|known| known == word);
    // `topic trim` calls the new first offset so.
    let is_trim = all.iter().any(|words| *words == ["before"]) && !all.iter().any(|words| *words == ["after"]);
    let column = |words: &Vec<String>| match TITLES.iter().find(|(_, list)| is_in(list, &words.concat())) {
        Some((column, _)) => *column,
        None if is_trim && *words == ["start"] => Column::Planned,
        None if words.iter().any(|word| is_in("new target reset", word)) && !words.iter().any(|word| word == "lag") => Column::OtherOffset,
        None if words.iter().any(|word| is_in(REMARKS, word)) || is_in(JOINED_REMARKS, &words.concat()) => Column::Remark,
        None if words.iter().any(|word| is_in("offset committed position", word)) => Column::OtherOffset,
        None => Column::Unknown,
    };
    all.iter().map(column).collect()
}

/// One cell with its title. An empty one is missing, and `-` says that there is no value.
#[derive(Clone, Copy)]
pub(super) struct Cell<'a> {
    pub(super) column: Column,
    pub(super) title: &'a str,
    pub(super) text: &'a str,
}

/// What one row says.
pub(super) struct Row {
    /// Its place in the file, for errors.
    pub(super) at: String,
    pub(super) group: Option<String>,
    pub(super) topic: String,
    pub(super) topic_id: Option<String>,
    pub(super) partition: i32,
    /// A partition without one is not changed.
    pub(super) offset: Option<i64>,
    /// The titles and texts of cells that are not understood, and may say whose offset this is.
    pub(super) doubts: Vec<(String, String)>,
}

/// The text of all cells of these kinds, which must agree.
fn agreed<'a>(cells: &[Cell<'a>], kinds: &[Column]) -> Result<Option<&'a str>, String> {
    let mut all = cells.iter().filter(|cell| kinds.contains(&cell.column) && !cell.text.is_empty());
    let Some(first) = all.next() else { return Ok(None) };
    match all.find(|other| other.text.trim_end_matches(".0") != first.text.trim_end_matches(".0")) {
        None => Ok(Some(first.text)),
        Some(other) => Err(format!(
            "has {} under '{}' and {} under '{}'; keep only the one that is meant",
            first.text, first.title, other.text, other.title
        )),
    }
}

/// Reads a row. The error follows its place.
pub(super) fn row(at: String, cells: &[Cell<'_>]) -> Result<Row, String> {
    let (Some(topic), Some(partition)) = (agreed(cells, &[Column::Topic])?, agreed(cells, &[Column::Partition])?) else {
        return Err("is not TOPIC PARTITION OFFSET".into());
    };
    let wanted = if cells.iter().any(|cell| cell.column == Column::Planned) { Column::Planned } else { Column::Offset };
    agreed(cells, &[wanted, Column::OtherOffset])?;
    let offset = match agreed(cells, &[wanted])? {
        Some("-") => None,
        Some(offset) => Some(whole::<i64>("offset", offset)?),
        None => return Err("has no offset".into()),
    };
    let (group, topic_id) = (agreed(cells, &[Column::Group])?, agreed(cells, &[Column::TopicId])?);
    // No name is a bare number, and a sheet often numbers its rows or adds up.
    let is_name = |text: &str| text.contains(char::is_alphabetic) && text != topic && Some(text) != group;
    let doubts = cells.iter().filter(|cell| cell.column == Column::Unknown && is_name(cell.text));
    Ok(Row {
        at,
        group: group.map(str::to_owned),
        topic: topic.to_owned(),
        topic_id: topic_id.map(str::to_owned),
        partition: whole("partition", partition)?,
        offset,
        doubts: doubts.map(|cell| (cell.title.to_owned(), cell.text.to_owned())).collect(),
    })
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

pub(super) fn number_of<T: std::str::FromStr>(text: &str) -> Option<T> {
    // `parse` accepts a sign.
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}
