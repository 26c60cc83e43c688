//! JSON Schema by example: texts, references, compatibility and records.

use std::io::{ErrorKind, Write};

use coreline_schema::{Direction, Format, Parsers, Schema, Style};

use crate::support::{decode, encode, kinds, refusal, with};

/// With single quotes for double ones.
fn json(text: &str) -> Schema {
    Schema::new(Format::Json, text.replace('\'', "\""))
}

#[test]
fn the_text_is_kept_and_normalizing_sorts_it() {
    let sent = json("{ 'type': 'number', 'title': 'Price', 'maximum': 0.10000000000000000001 }");
    let checked = Parsers::new().check(&sent).unwrap();
    assert_eq!(checked.text, sent.text);
    assert_eq!(checked.normalized_text, r#"{"maximum":0.10000000000000000001,"title":"Price","type":"number"}"#);
    assert_eq!(checked.record_names, ["Price"]);
    for fine in ["true", "{'minimum':1,'exclusiveMinimum':true}", "{'$schema':'http://json-schema.org/schema#'}"] {
        assert!(Parsers::new().check(&json(fine)).is_ok(), "{fine}");
    }
    for (bad, why) in [("{'type':'bad-object'}", "at /type"), ("'string'", "object or a boolean"), ("{'$ref':'#/nowhere'}", "nowhere")] {
        assert!(refusal(&json(bad)).contains(why), "{}", refusal(&json(bad)));
    }
}

#[test]
fn numbers_are_looked_up_by_value() {
    let keys = |number: &str| Parsers::new().keys(&json(&format!("{{'maximum':{number}}}"))).unwrap();
    assert_eq!([keys("1e3"), keys("0.0000001")], [keys("1000.0"), keys("1E-7")]);
    assert_ne!(keys("0.10000000000000000001").loose, keys("0.1").loose);
}

#[test]
fn what_java_accepts_is_accepted_and_still_validates() {
    for (keywords, fitting, unfit) in [
        (r"'pattern':'^[\\w-.]+$'", "'a-b.c'", "'a b'"),
        (r"'pattern':'^[+-\\d]\\_$'", "'-_'", "',_'"),
        ("'pattern':'(?i)^abc$'", "'aBc'", "'abd'"),
        (r"'pattern':'\\A\\p{Alpha}+\\Q.*\\E\\z'", "'ab.*'", "'ab.x'"),
        (r"'patternProperties':{'^[\\w-.]+$':{'type':'null'}}", "{'a-b':null}", "{'a-b':1}"),
        ("'$schema':'http://json-schema.org/draft-04/schema#','required':[],'enum':[1,1]", "1", "2"),
        ("'properties':{'a':{'required':['id','id'],'examples':5}}", "{'a':{'id':1}}", "{'a':{}}"),
        ("'$ref':'#/definitions/a «b»','definitions':{'a «b»':{'type':'null'},'unused':{'type':'int'}}", "null", "1"),
    ] {
        let schema = json(&format!("{{{keywords}}}"));
        let passes = [fitting, unfit].map(|record| encode(&schema, &record.replace('\'', "\"")).is_ok());
        assert_eq!(passes, [true, false], "{keywords}");
    }
    refusal(&json("{'pattern':'(a'}"));
    assert!(encode(&json(r"{'pattern':'\\p{javaLowerCase}'}"), "\"a\"").unwrap_err().contains("only Java"));
}

#[test]
fn a_ref_is_never_fetched() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"{}").unwrap();
    for address in [format!("http://{}/a.json", listener.local_addr().unwrap()), format!("file://{}", file.path().display())] {
        assert!(refusal(&json(&format!("{{'$ref':'{address}'}}"))).contains("not the name of a reference"));
        assert!(Parsers::new().check(&json(&format!("{{'$schema':'{address}'}}"))).is_ok());
    }
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn references_are_found_by_name_and_compared_by_content() {
    for (id, address, name) in [
        ("", "place.json", "place.json"),
        ("", "ref", "ref"),
        ("'$id':'https://shop.test/s/order.json',", "place.json", "place.json"),
        ("'$id':'https://shop.test/s/order.json',", "place.json", "https://shop.test/s/place.json"),
        ("", "https://shop.test/place.json", "https://shop.test/place.json"),
    ] {
        let version = |of: &str| {
            let place = format!(r##"{{"definitions":{{"zip":{{"$ref":"#/definitions/n"}},"n":{{"type":"{of}"}}}}}}"##);
            with(json(&format!("{{{id}'properties':{{'zip':{{'$ref':'{address}#/definitions/zip'}}}}}}")), &[(name, &place)])
        };
        assert_eq!(kinds(&version("number"), &version("integer")), [""; 0], "{address}");
        assert_eq!(kinds(&version("integer"), &version("number")), ["TYPE_NARROWED"], "{address}");
        assert!(encode(&version("integer"), r#"{"zip":"x"}"#).unwrap_err().starts_with("at /zip: "));
    }
}

#[test]
fn changes_get_confluents_names() {
    const CLOSED: &str = "'additionalProperties':false";
    let tree = |leaf: &str| format!("'properties':{{'leaf':{{'type':'{leaf}'}},'children':{{'items':{{'$ref':'#'}}}}}}");
    let event = |name: &str| format!("{{'type':'object','properties':{{'kind':{{'const':'{name}'}}}},'required':['kind']}}");
    for (writer, reader, expected) in [
        ("'type':'string','title':'a'", "'type':['string','null'],'description':'b','connect.index':1", &[][..]),
        (CLOSED, &format!("'properties':{{'a':{{'type':'string'}}}},{CLOSED}"), &[]),
        ("'properties':{'a':{'type':'string'}},'required':['a']", "", &[]),
        ("", "'properties':{'a':{}}", &[]),
        ("'additionalProperties':{'type':'integer'}", "'properties':{'a':{'type':'number'}}", &[]),
        ("'type':'string'", "'oneOf':[{'type':'null'},{'type':'string'}]", &[]),
        ("'type':['string','null']", "'oneOf':[{'type':'null'},{'type':'string'}]", &[]),
        (&format!("'oneOf':[{}]", event("a")), &format!("'oneOf':[{},{}]", event("b"), event("a")), &[]),
        ("'enum':['a','bb']", "'type':'string','maxLength':2", &[]),
        ("'allOf':[{'minimum':2},{'multipleOf':4}]", "'exclusiveMinimum':1,'multipleOf':2", &[]),
        (&tree("integer"), &tree("number"), &[]),
        (&tree("number"), &tree("integer"), &["TYPE_NARROWED"]),
        ("", "'properties':{'a':{'type':'string'}}", &["PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"]),
        (&format!("'properties':{{'a':{{}}}},{CLOSED}"), CLOSED, &["PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"]),
        ("", CLOSED, &["ADDITIONAL_PROPERTIES_REMOVED"]),
        ("'properties':{'a':{}}", "'properties':{'a':{}},'required':['a']", &["REQUIRED_ATTRIBUTE_ADDED"]),
        ("'type':'string'", "'type':'integer'", &["TYPE_CHANGED"]),
        ("'enum':[1,2]", "'enum':[1]", &["ENUM_ARRAY_NARROWED"]),
        ("'maxLength':5", "'maxLength':4,'pattern':'a'", &["MAX_LENGTH_DECREASED", "PATTERN_ADDED"]),
        ("'maximum':9007199254740993", "'maximum':9007199254740992", &["MAXIMUM_DECREASED"]),
        ("'items':[{}]", "'items':[{},{'type':'null'}]", &["ITEM_ADDED_TO_OPEN_CONTENT_MODEL"]),
        ("'anyOf':[{'type':'null'},{'type':'string'}]", "'anyOf':[{'type':'null'}]", &["SUM_TYPE_NARROWED"]),
        ("'type':'integer'", "'oneOf':[{'type':'integer'},{'type':'number'}]", &["COMBINED_TYPE_SUBSCHEMAS_CHANGED"]),
        ("'if':{'minimum':1},'then':{'maximum':5}", "'if':{'minimum':1},'then':{'maximum':6}", &["KEYWORD_CHANGED"]),
    ] {
        assert_eq!(kinds(&json(&format!("{{{reader}}}")), &json(&format!("{{{writer}}}"))), expected, "{reader} after {writer}");
    }
}

#[test]
fn formats_defaults_and_new_event_types_are_compatible() {
    const REQUIRED: &[&str] = &["REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"];
    assert_eq!(kinds(&json("{'format':'email','contentEncoding':'base64'}"), &json("{'format':'uri'}")), [""; 0]);

    let closed = |more: &str| json(&format!("{{'additionalProperties':false,'definitions':{{'n':{{'default':1}}}}{more}}}"));
    for (rule, expected) in [
        ("{'default':1}", &[][..]),
        ("{'$ref':'#/definitions/n'}", &[]),
        ("{}", REQUIRED),
        ("{'type':'string','default':null}", REQUIRED),
        ("{'oneOf':[{'type':'null'},{'type':'string'}],'default':null}", &[]),
        ("{'properties':{'b':{'minimum':2}},'default':{'b':1}}", REQUIRED),
    ] {
        assert_eq!(kinds(&closed(&format!(",'required':['a'],'properties':{{'a':{rule}}}")), &closed("")), expected, "{rule}");
    }

    let event = |required: &str| format!(r#"{{"type":"object","properties":{{"id":{{}},"{required}":{{}}}},"required":["{required}"]}}"#);
    let (order, refund, any) = (event("total"), event("reason"), event("id"));
    let union = |branches: &str| with(json(&format!("{{'oneOf':[{branches}]}}")), &[("order", &order), ("refund", &refund), ("any", &any)]);
    let orders = union("{'$ref':'order'}");
    assert_eq!(kinds(&union("{'$ref':'refund'},{'$ref':'order'}"), &orders), [""; 0]);
    // An order with an id fits both.
    assert_eq!(kinds(&union("{'$ref':'any'},{'$ref':'order'}"), &orders), ["COMBINED_TYPE_SUBSCHEMAS_CHANGED"]);
}

#[test]
fn a_property_added_to_an_open_model_gets_advice() {
    let found =
        Parsers::new().incompatibilities(&json("{'properties':{'a':{'type':'null'}}}"), &[json("{}")], Direction::Backward).unwrap();
    assert_eq!(found[0].path, "#/properties/a");
    assert!(found[0].reason.contains("\"additionalProperties\": false"), "{}", found[0]);
}

#[test]
fn records_keep_every_digit_and_their_order() {
    let bytes = encode(&json("{'type':'object'}"), "{ \"z\": 12345678901234567890123.10,\n \"a\": 1 }").unwrap().bytes;
    assert_eq!(decode(&json("{}"), &bytes, Style::Readable).unwrap(), r#"{"z":12345678901234567890123.10,"a":1}"#);
    assert!(decode(&json("{}"), b"{\xff", Style::Readable).is_err());
}
