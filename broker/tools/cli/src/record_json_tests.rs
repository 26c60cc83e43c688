//! Tests that `record_input` reads back what `record_json` writes, and what other tools print.

use std::borrow::Cow;

use crate::client::records::Fetched;
use crate::record_json::write;
use crate::template::read::Described;
use proptest::prelude::*;

fn read(text: &[u8]) -> Result<Described, String> {
    crate::record_input::read(text, 0)
}

fn fetched<'a>(key: Option<&'a [u8]>, value: Option<&'a [u8]>, headers: Vec<(Cow<'a, str>, Option<&'a [u8]>)>) -> Fetched<'a> {
    Fetched {
        topic: "t",
        partition: 1,
        offset: 2,
        timestamp: 0,
        append_time: true,
        leader_epoch: 3,
        producer_id: -1,
        producer_epoch: -1,
        key,
        value,
        headers,
    }
}

#[test]
fn bytes_that_are_no_text_are_kept() {
    let mut out = Vec::new();
    write(&fetched(None, Some(b"\xff"), vec![("h".into(), Some(b"x"))]), &mut out).expect("JSON");
    assert_eq!(
            String::from_utf8_lossy(&out),
            r#"{"topic":"t","partition":1,"offset":2,"timestamp":0,"time":"1970-01-01T00:00:00.000Z","timestamp_type":"append","leader_epoch":3,"key":null,"value":null,"value_base64":"/w==","headers":[{"name":"h","value":"x"}]}"#
                .to_string()
                + "\n"
        );
}

#[test]
fn what_other_tools_print_is_read() {
    let kcat = r#"{"topic":"t","partition":0,"offset":3,"tstype":"create","ts":1763805600000,"broker":1,"headers":["a","1","b",null],"key":"k","payload":"v"}"#;
    let rpk = r#"{"topic":"t","key":"k","value":"v","timestamp":1763805600000,"partition":0,"offset":3,"headers":[{"key":"a","value":"1"},{"key":"b"}]}"#;
    assert_eq!(read(kcat.as_bytes()), read(rpk.as_bytes()));
    assert_eq!(read(kcat.as_bytes()).map(|d| d.record.headers.len()), Ok(2));
}

#[test]
fn mistakes_are_named() {
    let why = |text: &str| read(text.as_bytes()).expect_err("refused");
    assert!(why(r#"{"key":"k"}"#).contains("\"value\": null"));
    assert!(why(r#"{"key":"k","vaule":"v"}"#).contains("unknown field `vaule`"));
    assert!(why(r#"{"value":"v","topic":{"a":1}}"#).contains("use a string"));
    assert!(why(r#"{"value":"a","value_base64":"YQ=="}"#).contains("one of them"));
    assert!(why(r#"{"value_base64":"*"}"#).contains("is not base64"));
    assert!(why("hello").starts_with("not a record"));
}

proptest! {
    #[test]
    fn what_is_written_reads_back(
        key in prop::option::of(prop::collection::vec(any::<u8>(), 0..9)),
        value in prop::option::of(prop::collection::vec(any::<u8>(), 0..9)),
        headers in prop::collection::vec((any::<String>(), prop::option::of(prop::collection::vec(any::<u8>(), 0..9))), 0..3),
    ) {
        let all = headers.iter().map(|(n, v)| (Cow::from(n.as_str()), v.as_deref())).collect();
        let mut out = Vec::new();
        write(&fetched(key.as_deref(), value.as_deref(), all), &mut out).map_err(TestCaseError::fail)?;
        let read = read(&out).map_err(TestCaseError::fail)?;
        prop_assert_eq!((read.record.key, read.record.value, read.record.headers), (key, value, headers));
        prop_assert_eq!((read.partition, read.timestamp), (Some(1), Some(0)));
    }
}
