//! `coreline produce` with files that people and spreadsheets write: tables with titles, and JSON lines.

use coreline_testkit::{self as testkit, Broker, cli};

use crate::CORELINE;

#[test]
fn tables_and_json_lines_become_the_records_that_were_meant() {
    let data = testkit::dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let run = |line: &str, input: &str| cli::run(CORELINE, broker.addr, &line.split(' ').collect::<Vec<_>>(), input);
    let table = "\u{feff}item;id;n\r\nlamp;007;2\r\n\"a;b\";8;1\r\n";
    for (topic, options, wanted) in [
        ("a", "--key-column id", "007=lamp;2\n8=\"a;b\";1\n"),
        ("b", "--csv -K ; --title-row", "lamp=007;2\na;b=8;1\n"),
        ("c", "--title-row --key-column 2 --value-column item", "007=lamp\n8=a;b\n"),
    ] {
        assert_eq!(run(&format!("produce {topic} --create {options}"), table).fails_with(0, &[]), "");
        assert_eq!(run(&format!(r"consume {topic} -e -f %k=%v\n"), "").ok(), wanted);
    }
    run("produce a --key-column id", "n,id\n1,2\nTotal,\n").fails_with(0, &["empty key"]);
    run("produce a --csv -K ,", "id,n\n1,2\n").fails_with(0, &["--title-row"]);
    run("produce a --key-column id", "n,id\n1,2\n1,5,3\n").fails_with(1, &["line 3 of the input", "1 record was sent"]);

    let now = coreline_cli::now_ms() / 1_000;
    let line = format!("{{\"key\":7,\"value\":{{\"n\": 1.50}},\"headers\":{{\"h\":\"1\"}},\"timestamp\":{now}}}\n");
    let said = run("produce j --create -f json", &line.repeat(2)).fails_with(0, &["line 1 of the input", "read as seconds"]);
    assert_eq!(said.lines().count(), 1);
    assert_eq!(run(r"consume j -e -f %T|%k|%v|%h\n", "").ok(), format!("{now}000|7|{{\"n\":1.50}}|h=1\n").repeat(2));
    run("produce j -f json", "{\"value\":1}\n\n{\"value\":1,\"headers\":\"h\"}\n").fails_with(1, &["line 3 of the input: \"headers\" is"]);
    run(r"produce j -f %T,%v\n", &format!("{now},v\n")).fails_with(0, &["lies in 1970"]);
    assert_eq!(run(r"produce j -f %T,%v\n --timestamp now", &format!("{now},v\n")).fails_with(0, &[]), "");
}

#[test]
fn what_the_commands_print_and_what_other_tools_write_is_read() {
    let data = testkit::dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1", "--set", "offsets.topic.num.partitions=1"]);
    let run = |line: &str, input: &str| cli::run(CORELINE, broker.addr, &line.split(' ').collect::<Vec<_>>(), input);
    run("produce t --create -K :", "a:1\n  \t\nb:2\r\n \r\nc:3\n ").ok();
    run("offsets commit shop t:0=1", "").ok();
    run("offsets commit billing t:0=2", "").ok();
    for printer in ["group describe billing shop", "offsets get -g shop", "group reset shop -o 1", "topic trim t -o 1 --dry-run"] {
        for printed in [run(printer, "").ok(), run(&format!("{printer} --json"), "").ok()] {
            assert_eq!(run("group reset shop --from-file - --export", &printed).ok(), "t,0,1\n", "{printed}");
        }
    }
    run("group reset shop --from-file -", "none:0:1\n").fails(1, "topic 'none' does not exist");

    let file = data.path().join("client.properties");
    for (setting, wanted) in [("none", "1\n2\n3\n"), ("by_duration:P1D", "1\n2\n3\n"), ("latest", "")] {
        std::fs::write(&file, format!("auto.offset.reset={setting}\nmessage.timeout.ms=0\n")).unwrap();
        assert_eq!(run(&format!("consume t -e -F {}", file.display()), "").ok(), wanted);
    }
    std::fs::write(&file, "clusters=east\neast.bootstrap.servers=127.0.0.1:1\n").unwrap();
    run(&format!("topic delete t -F {}", file.display()), "").fails(2, "names brokers only under another name");

    let plan = run("topic trim t -o 1 --dry-run --json", "").ok();
    run("topic delete t", "").ok();
    run("produce t --create -v x -v y", "").ok();
    run("topic trim t --from-file -", &plan).fails(1, "the file is of another topic 't'");

    let mut local = cli::command(CORELINE, broker.addr, &["consume", "t", "-e", "-o", "@2026-11-22 10:00 local"]);
    cli::feed(local.env("TZ", "Europe/Berlinn"), b"").fails(2, "TZ=Europe/Berlinn is not known");
}
