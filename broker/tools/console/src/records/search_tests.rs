//! Searches against a model: whatever the spelling of record and search, a record that is there is never answered with "no match".
//!
//! `CORELINE_SEED=N` runs one seed, `CORELINE_SEEDS=N` that many.

use coreline_reports::embed::Fetched;
use coreline_testkit::random::Random;
use coreline_testkit::seeds::seeds;

use super::filter::{Doubt, Filter, MatchResult};
use super::tally::{Claim, Tally};

fn record<'a>(key: Option<&'a [u8]>, value: &'a [u8]) -> Fetched<'a> {
    Fetched {
        topic: "t",
        partition: 2,
        offset: 77,
        timestamp: 1_700_000_000_000,
        append_time: false,
        leader_epoch: 0,
        producer_id: -1,
        producer_epoch: -1,
        key,
        value: Some(value),
        headers: Vec::new(),
    }
}

fn verdict(kind: &str, query: &str, record: &Fetched<'_>) -> MatchResult {
    Filter::new(kind, query, "all").unwrap_or_else(|why| panic!("{query}: {why}")).judge(record, true).verdict
}

/// What the page says about a topic with this record; `None` if it lists it.
fn claim(kind: &str, query: &str, record: &Fetched<'_>) -> Option<Claim> {
    let filter = match Filter::new(kind, query, "all") {
        Ok(filter) => filter,
        Err(why) => return Some(Claim::Refused(why)),
    };
    let judged = filter.judge(record, true);
    let mut tally = Tally::default();
    tally.add(0, 0, &judged);
    (judged.verdict != MatchResult::Match).then(|| tally.claim(&filter, false))
}

/// A value of the model.
#[derive(Clone, Debug)]
enum Value {
    Hundredths(i128),
    Text(&'static str),
    Flag(bool),
    List(Vec<Value>),
    Object(Vec<(&'static str, Value)>),
}

#[derive(Debug)]
enum Search {
    Compare { path: Vec<Step>, sign: &'static str, value: Value },
    Not(Box<Search>),
    And(Box<Search>, Box<Search>),
    Or(Box<Search>, Box<Search>),
}

#[derive(Debug)]
enum Step {
    Key(&'static str),
    Index(usize),
    Each,
}

const KEYS: &[&str] = &["id", "größe", "first name", "@type", "東京", "a\"b"];
const TEXTS: &[&str] =
    &["paid", "Paid", "München", "salt and pepper", "it's", "a/b=c", "say \"hi\"", "C:\\new", "😀 東京", "two\nlines", ""];
const HUNDREDTHS: &[i128] = &[0, 5, -250, 1_050, 10_000, 900_719_925_474_099_200, 900_719_925_474_099_300, 1 << 100];

fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

fn scalar(random: &mut Random) -> Value {
    match random.below(5) {
        0 => Value::Flag(random.below(2) == 0),
        1 | 2 => Value::Text(pick(random, TEXTS)),
        _ => Value::Hundredths(pick(random, HUNDREDTHS)),
    }
}

fn object(random: &mut Random, depth: u64) -> Value {
    let member = |random: &mut Random| match random.below(2 + 2 * depth) {
        0 | 1 => scalar(random),
        2 => Value::List(
            (0..random.below(4)).map(|_| if random.below(2) == 0 { scalar(random) } else { object(random, depth - 1) }).collect(),
        ),
        _ => object(random, depth - 1),
    };
    Value::Object((0..1 + random.below(4)).map(|_| (pick(random, KEYS), member(random))).collect())
}

/// Mostly about a field that the document has.
fn search(random: &mut Random, document: &Value, depth: u64) -> Search {
    let part = |random: &mut Random| Box::new(search(random, document, depth - 1));
    match if depth == 0 { 3 } else { random.below(5) } {
        0 => return Search::Not(part(random)),
        1 => return Search::And(part(random), part(random)),
        2 => return Search::Or(part(random), part(random)),
        _ => {}
    }
    let mut path = Vec::new();
    let mut here = document;
    loop {
        match here {
            Value::Object(members) => {
                let (key, member) = &members[random.below(members.len() as u64) as usize];
                path.push(Step::Key(if random.below(10) == 0 { pick(random, KEYS) } else { key }));
                here = member;
            }
            Value::List(elements) if !elements.is_empty() => {
                let index = random.below(elements.len() as u64) as usize;
                path.extend([Some(Step::Index(index)), Some(Step::Each), None].into_iter().nth(random.below(3) as usize).flatten());
                here = &elements[index];
            }
            _ => break,
        }
    }
    let value = if matches!(here, Value::List(_)) || random.below(3) == 0 { scalar(random) } else { here.clone() };
    let signs: &[&str] = if matches!(value, Value::Flag(_)) { &["=", "!="] } else { &["=", "=", "!=", "<", "<=", ">", ">="] };
    Search::Compare { path, sign: pick(random, signs), value }
}

/// The values at a path.
fn reach<'a>(value: &'a Value, path: &[Step]) -> Vec<&'a Value> {
    match (value, path) {
        (Value::List(all), [Step::Index(index), rest @ ..]) => all.get(*index).map_or(Vec::new(), |one| reach(one, rest)),
        (Value::List(all), [Step::Each, rest @ ..]) => all.iter().flat_map(|one| reach(one, rest)).collect(),
        (Value::List(all), _) => all.iter().flat_map(|one| reach(one, path)).collect(),
        (_, []) => vec![value],
        (Value::Object(all), [Step::Each, rest @ ..]) => all.iter().flat_map(|(_, one)| reach(one, rest)).collect(),
        (Value::Object(all), [Step::Key(wanted), rest @ ..]) => {
            all.iter().filter(|(key, _)| key == wanted).flat_map(|(_, one)| reach(one, rest)).collect()
        }
        _ => Vec::new(),
    }
}

fn holds(search: &Search, document: &Value) -> bool {
    let (path, sign, wanted) = match search {
        Search::Not(inner) => return !holds(inner, document),
        Search::And(left, right) => return holds(left, document) && holds(right, document),
        Search::Or(left, right) => return holds(left, document) || holds(right, document),
        Search::Compare { path, sign, value } => (path, *sign, value),
    };
    let found = reach(document, path);
    let mut result = found.is_empty() && sign == "!=";
    for value in found {
        let order = match (value, wanted) {
            (Value::Hundredths(left), Value::Hundredths(right)) => Some(left.cmp(right)),
            (Value::Text(left), Value::Text(right)) => Some(left.cmp(right)),
            (Value::Flag(left), Value::Flag(right)) => Some(left.cmp(right)),
            _ => None,
        };
        result |= match order {
            None => sign == "!=",
            Some(order) if sign == "!=" => order.is_ne(),
            Some(order) => sign.contains(["<", "=", ">"][(order as i8 + 1) as usize]),
        };
    }
    result
}

fn number_text(random: &mut Random, hundredths: i128) -> String {
    let sign = if hundredths < 0 { "-" } else { "" };
    let decimal = format!("{sign}{}.{:02}", hundredths.abs() / 100, hundredths.abs() % 100);
    match random.below(4) {
        0 => format!("{hundredths}e-2"),
        1 => format!("{decimal}000E+0"),
        2 => decimal.trim_end_matches('0').trim_end_matches('.').to_owned(),
        _ => decimal,
    }
}

/// With the escapes that JSON needs, and by chance with those that it allows.
fn string_text(random: &mut Random, text: &str) -> String {
    let escapes_all = random.below(2) == 0;
    let escaped = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        '/' if escapes_all => "\\/".to_owned(),
        _ if escapes_all && (!c.is_ascii() || c == '=') => {
            c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect()
        }
        _ => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}

fn json_text(random: &mut Random, value: &Value) -> String {
    let space = pick(random, &["", "", " ", "\n\t"]);
    match value {
        Value::Hundredths(number) => number_text(random, *number),
        Value::Text(text) => string_text(random, text),
        Value::Flag(flag) => flag.to_string(),
        Value::List(all) => format!("[{}{space}]", all.iter().map(|one| json_text(random, one)).collect::<Vec<_>>().join(",")),
        Value::Object(all) => {
            let members = all.iter().map(|(key, one)| format!("{}:{space}{}", string_text(random, key), json_text(random, one)));
            format!("{{{space}{}}}", members.collect::<Vec<_>>().join(&format!("{space},")))
        }
    }
}

/// In the manner of SQL, JavaScript, jq or JSONPath.
fn search_text(random: &mut Random, search: &Search) -> String {
    let joined = |random: &mut Random, left, right, words: &[&str]| {
        format!("({}{}{})", search_text(random, left), pick(random, words), search_text(random, right))
    };
    let quoted = |random: &mut Random, text: &str| match random.below(3) {
        0 => format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'")),
        1 if !text.contains('\\') => format!("“{text}”"),
        _ => string_text(random, text),
    };
    let is_plain = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_alphabetic() || c == '@');
    let (path, sign, value) = match search {
        Search::Not(inner) => return format!("{}{}", pick(random, &["not ", "NOT ", "!"]), search_text(random, inner)),
        Search::And(left, right) => return joined(random, left, right, &[" and ", " AND ", "&&", " && "]),
        Search::Or(left, right) => return joined(random, left, right, &[" or ", " Or ", "||"]),
        Search::Compare { path, sign, value } => (path, *sign, value),
    };
    let mut text = pick(random, &["", "", "$", "value"]).to_owned();
    for step in path {
        let dot = if text.is_empty() && random.below(2) == 0 { "" } else { "." };
        text += &match (step, random.below(3)) {
            (Step::Key(key), 0) => format!("[{}]", quoted(random, key)),
            (Step::Key(key), _) if is_plain(key) => format!("{dot}{key}"),
            (Step::Key(key), _) => format!("{dot}{}", quoted(random, key)),
            (Step::Index(index), 0) => format!(".{index}"),
            (Step::Index(index), _) => format!("[{index}]"),
            (Step::Each, choice) => ["[*]", "[]", ".*"][choice as usize].to_owned(),
        };
    }
    let sign = match sign {
        "=" => pick(random, &["=", "==", "==="]),
        "!=" => pick(random, &["!=", "<>", "!=="]),
        sign => sign,
    };
    let value = match value {
        Value::Text(text) if is_plain(text) && random.below(2) == 0 => (*text).to_owned(),
        Value::Text(text) => quoted(random, text),
        other => json_text(random, other),
    };
    let space = pick(random, &["", " "]);
    format!("{text}{space}{sign}{space}{value}")
}

#[test]
fn a_search_for_fields_finds_what_the_model_finds() {
    let mut outcomes = [0, 0];
    for seed in seeds(5_000) {
        let random = &mut Random::new(seed);
        let document = object(random, 2);
        let search = search(random, &document, 2);
        let frame = pick(random, &["", "", "\u{feff}", "\0\0\0\0\x07"]);
        let stored = format!("{frame}{}", json_text(random, &document));
        let typed = search_text(random, &search);
        let wanted = holds(&search, &document);
        let claim = claim("json", &typed, &record(Some(b"order-1"), stored.as_bytes()));
        assert!(claim.is_none() == wanted && !matches!(claim, Some(Claim::Refused(_))), "seed {seed}: {typed} in {stored}: {claim:?}");
        outcomes[usize::from(wanted)] += 1;
    }
    assert!(outcomes.iter().sum::<u64>() < 100 || outcomes[0].min(outcomes[1]) * 3 > outcomes[0].max(outcomes[1]), "{outcomes:?}");
}

#[test]
fn any_part_of_a_string_is_found_wherever_and_however_it_is_stored() {
    for seed in seeds(150) {
        let random = &mut Random::new(seed);
        let text: Vec<char> = format!("{}-{}", pick(random, TEXTS), pick(random, KEYS)).chars().collect();
        let start = random.below(text.len() as u64) as usize;
        let part = &text[start..=start + random.below((text.len() - start) as u64) as usize];
        let mut stored = format!("{{\"a\":{}}}", string_text(random, &String::from_iter(&text)));
        if random.below(3) == 0 {
            stored = format!("{{\"payload\":{}}}", string_text(random, &stored));
        }
        let mut record = record(None, b"");
        match random.below(3) {
            0 => record.key = Some(stored.as_bytes()),
            1 => record.value = Some(stored.as_bytes()),
            _ => record.headers.push(("h".into(), Some(stored.as_bytes()))),
        }
        let in_any_case = |c: &char| if *c != 'ß' && random.below(2) == 0 { c.to_uppercase().to_string() } else { c.to_string() };
        let typed: String = part.iter().map(in_any_case).collect();
        assert_eq!(verdict("text", &typed, &record), MatchResult::Match, "seed {seed}: {typed} in {stored}");
        assert_ne!(verdict("text", &format!("{typed}#"), &record), MatchResult::Match, "seed {seed}");
        let as_class = |c: &char| match random.below(3) {
            0 if *c != '\n' => ".".to_owned(),
            1 if c.is_alphabetic() => r"\w".to_owned(),
            1 => r"\W".to_owned(),
            _ => regex::escape(&c.to_string()),
        };
        let expression: String = part.iter().map(as_class).collect();
        assert_eq!(verdict("regex", &expression, &record), MatchResult::Match, "seed {seed}: {expression} in {stored}");
    }
}

#[test]
fn damaged_searches_and_records_end_in_a_verdict() {
    for seed in seeds(3_000) {
        let random = &mut Random::new(seed);
        let document = object(random, 2);
        let search = search(random, &document, 1);
        let mut typed: Vec<char> = search_text(random, &search).chars().collect();
        typed.remove(random.below(typed.len() as u64) as usize);
        let mut stored = json_text(random, &document).into_bytes();
        stored.truncate(1 + random.below(stored.len() as u64 - 1) as usize);
        let claim = claim("json", &String::from_iter(&typed), &record(None, &stored));
        assert!(!matches!(claim, Some(Claim::NoMatch | Claim::NoField(_))), "seed {seed}: broken JSON proves nothing, but {claim:?}");
    }
}

const ORDER: &str = r#"{"id":500,"status":"paid","city":"Zu\u0308rich","street":"Über der Straße 5","total":"10.50","rush":true,"note":null,
"day":"2026-03-01","at":"2026-03-01T01:30:00+02:00","sent":1772323200,"due":"01.03.2026",
"tags":["red","blue"],"items":[{"sku":"A"},{"sku":"B","n":2}],"user.name":"Tom and Jerry","link url":"http://x/?a=1&b=2",
"payload":"{\"inner\":7}","price":"5 (EUR)"}"#;

fn order() -> Fetched<'static> {
    Fetched { headers: vec![("trace.source".into(), Some(b"web"))], ..record(Some(b"order-9"), ORDER.as_bytes()) }
}

#[test]
fn the_habits_of_other_tools_find_the_record() {
    let by_fields = [
        r#"select(.status == "paid" and .id > 499.5)"#,
        "$..sku=B",
        "tags=blue",
        "total=10.5",
        "total>9",
        "id='500'",
        "rush=True",
        "note=null",
        "day>=2026-02-28 and day<2026-04",
        "at=2026-02-28T23:30:00.000Z and at<2026-03-01 and at>2026-02-28 23:00",
        "sent=2026-03-01 and timestamp>2023-11-14 and timestamp<2023-11-15",
        "user.name=Tom and Jerry",
        "link url=http://x/?a=1&b=2",
        "payload.inner=7",
        "key=order-9 and value.id=500",
        "headers.trace.source=web and trace.source=web",
        "offset=77 and partition=2 and timestamp>0",
        "id=1 and id=2 or id=500",
        "missing!=1",
    ];
    let by_text = [r#""status": "paid""#, r#""tags" : [ "red", "blue" ]"#, r"\u00dcber", "trace.source=WEB", r#""inner":7"#];
    let by_regex = [r"\w{4} \w{3} \w{6}\s\d", r"[^a-z]ber", r"(?i)über", r"\xc3\x9c", r"Stra\we", r"\w{2,200} der"];
    for (kind, all) in [("json", &by_fields[..]), ("text", &by_text), ("regex", &by_regex)] {
        for query in all {
            assert_eq!(verdict(kind, query, &order()), MatchResult::Match, "{query}");
        }
    }
}

#[test]
fn what_is_not_understood_is_never_answered_with_no_match() {
    let by_fields = [
        "status=pa*",
        "status=%aid",
        "status like 'pa%'",
        "status in (paid, new)",
        "status=paid,new",
        "status=paid|new",
        "status=new or paid",
        "status=~/pa/",
        "status=/pa/",
        "status:paid",
        "status=PAID",
        "Status=paid",
        "status=paid id=500",
        "status=paid; id=500",
        "status=paid & id=500",
        "status='paid",
        "status is not null",
        "id=>490",
        "id≥490",
        "490<id<510",
        "id=490..510",
        "id=0x1f4",
        "id>.total",
        "id>total",
        "id=500 xor id=1",
        "rush=1",
        "due>2026-01-01",
        "day>2026-2-1",
        "day>2026/02/01",
        "at=2026-02-28",
        "at<=2026-02-28",
        "status=paid limit 10",
        "status=paid order by id",
        "total>ten",
        "sku=B",
        "items[-1].sku=B",
        "items[0:2].sku=B",
        "items[?(@.sku=='B')]",
        ".items[] | select(.sku==\"B\")",
        "items.length=2",
        "id=500 and items.length>1",
        "/items/1/sku=B",
        "tags=[\"red\",\"blue\"]",
        "{\"id\":500}",
        "city=Zürich",
        "absent=null",
    ];
    let by_text =
        ["status=paid", "id>490", "'paid'", " paid ", "paid AND blue", "green OR blue", "pa*d", "^order-\\d$", "Zürich", "STRASSE"];
    let by_regex = ["PAID", "/paid/i", "5 (EUR)", "status=paid", r"\bÜber\b", "note.*day"];
    for (kind, all) in [("json", &by_fields[..]), ("text", &by_text), ("regex", &by_regex)] {
        for query in all {
            assert_ne!(claim(kind, query, &order()), Some(Claim::NoMatch), "{query}");
        }
    }
}

#[test]
fn a_record_that_is_not_there_is_a_plain_miss() {
    let all = [("json", "id=501"), ("json", "status!=paid"), ("json", "tags=green or id<0"), ("text", "Bern"), ("regex", r"^\d+$")];
    for (kind, query) in all {
        assert_eq!(claim(kind, query, &order()), Some(Claim::NoMatch), "{query}");
    }
}

#[test]
fn what_cannot_be_searched_is_a_doubt() {
    let avro = b"\0\0\0\0\x07\xe8\x07\x08paid";
    let deep = format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000));
    for (kind, query, value, wanted) in [
        ("text", "paid", &avro[..], MatchResult::Match),
        ("text", "e8 07 08", avro, MatchResult::Match),
        ("text", r"\x07\x08pa", avro, MatchResult::Match),
        ("text", "-2", &(-2i64).to_be_bytes(), MatchResult::Match),
        ("text", "500", avro, MatchResult::Doubt(Doubt::Binary)),
        ("regex", "München", b"M\xfcnchen", MatchResult::Doubt(Doubt::Binary)),
        ("json", "id=500", avro, MatchResult::Doubt(Doubt::NotJson)),
        ("json", "id!=500", avro, MatchResult::Doubt(Doubt::NotJson)),
        ("json", "id=500", b"{'id': 500}", MatchResult::Doubt(Doubt::NotJson)),
        ("json", "id=500", br#"{"x":NaN,"id":500,"cut"#, MatchResult::Match),
        ("json", "id=500", b"{\"id\":1}\n{\"id\":500}", MatchResult::Match),
        ("json", "id=500", deep.as_bytes(), MatchResult::Doubt(Doubt::TooDeep)),
    ] {
        assert_eq!(verdict(kind, query, &record(None, value)), wanted, "{query}");
    }
    let without_room = Filter::new("text", "ü", "all").unwrap().judge(&record(None, br#""\u00fc""#), false);
    assert_eq!(without_room.verdict, MatchResult::Doubt(Doubt::TooLarge));
}

#[test]
fn backslashes_dotted_numbers_parts_of_dates_and_shown_spaces_leave_a_doubt() {
    let stored = br#"{"path":"C:\\temp\\new","day":"01.04.2026","version":"1.10.0","time":"9:30","at":"2026-04-01T10:00:00Z","id":1}"#;
    let record = record(None, stored);
    let searches = [r#"path="C:\temp\new""#, r"path=C:\temp\new and id=1", "day>15.03.2026", "version>1.9.0", "time<10:00", "at=2026-04"];
    let searches = searches.into_iter().chain(["at<=2026-04", "at=2026-04-01T10", "at=2026-04-01 10:00:00 UTC"]);
    for (kind, query) in searches.map(|query| ("json", query)).chain([("regex", r#""id": \d+"#)]) {
        assert_ne!(verdict(kind, query, &record), MatchResult::Miss, "{query}");
    }
    for query in [r#"path="D:\temp\new""#, "at=2026-05", "version=1.1.0"] {
        assert_eq!(verdict("json", query, &record), MatchResult::Miss, "{query}");
    }
}
