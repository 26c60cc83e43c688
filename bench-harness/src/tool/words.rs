//! The command lines of the stock clients, their payloads, and the reading of their reports. Pure.

use std::path::Path;

use crate::scenario::{Program, Scenario, Tool};
use crate::stats::SplitMix64;

/// Heap and collector as Kafka's scripts choose them. The locale decides how the report writes numbers.
const JAVA: &str =
    "java -Xmx512M -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -Duser.language=en -Duser.country=US";
/// Name and text of the program of [`Program::JavaApplication`], which Java compiles when it starts. It lies beside the payloads.
pub(super) const APPLICATION: (&str, &str) = ("Application.java", include_str!("Application.java"));
/// Many batches' worth, so that a codec seldom meets a record twice.
const PAYLOAD_BYTES: usize = 4 << 20;

/// What one run adds to the scenario.
pub(super) struct Job<'a> {
    pub(super) bootstrap: &'a str,
    pub(super) topic: &'a str,
    pub(super) records: u64,
    pub(super) libs: &'a Path,
    pub(super) payloads: &'a Path,
    pub(super) config: Option<&'a Path>,
}

/// What a client did.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Report {
    pub(crate) records: u64,
    /// Without the start of a JVM and the joining of a group.
    pub(crate) seconds: f64,
    pub(crate) figures: Vec<(&'static str, f64)>,
    pub(crate) cpu_s: f64,
    pub(crate) busiest_thread: Option<f64>,
}

pub(super) fn argv(scenario: &Scenario, tool: &Tool, job: &Job<'_>) -> Vec<String> {
    let mut argv: Vec<String> = Vec::new();
    let mut add = |words: &str, value: &dyn ToString| argv.extend(words.split_whitespace().map(str::to_owned).chain([value.to_string()]));
    if !scenario.generator.cpus.is_empty() {
        add("taskset -c", &scenario.generator.cpus.iter().map(usize::to_string).collect::<Vec<_>>().join(","));
    }
    if tool.program == Program::Kcat {
        // Without -F kcat would read the user's own file. It prints a dot for each record.
        add("kcat -F", &job.config.unwrap_or(Path::new("/dev/null")).display());
        add("-C -e -o beginning -f . -b", &job.bootstrap);
        add("-t", &job.topic);
        add("-c", &job.records);
        super::pairs(&tool.config).for_each(|pair| add("-X", &pair));
        return argv;
    }
    add(&format!("{JAVA} -cp"), &job.libs.join("*").display());
    if tool.program == Program::JavaApplication {
        let (source, settings) = (job.payloads.with_file_name(APPLICATION.0), job.config.unwrap_or(Path::new("/dev/null")));
        let rate = scenario.stream().load.rate.unwrap_or(f64::MAX);
        let words: [&dyn ToString; _] = [&source.display(), &job.bootstrap, &job.topic, &job.records, &rate, &job.payloads.display()];
        words.into_iter().for_each(|word| add("", word));
        add("", &settings.display());
        super::pairs(&tool.config).for_each(|pair| add("", &pair));
        return argv;
    }
    if tool.program == Program::JavaProducer {
        add("org.apache.kafka.tools.ProducerPerformance --throughput", &scenario.stream().load.rate.unwrap_or(-1.0));
        if tool.json {
            add("--payload-file", &job.payloads.display());
        } else {
            add("--record-size", &scenario.stream().producers.value_bytes);
        }
        if tool.keys > 0 {
            add("--key-distribution random --record-key-range", &tool.keys);
        }
        // This client takes all settings after one option.
        super::pairs(&tool.config).enumerate().for_each(|(i, pair)| add(if i == 0 { "--command-property" } else { "" }, &pair));
    } else {
        add("org.apache.kafka.tools.ConsumerPerformance --group", &job.topic);
        add("--timeout", &(scenario.generator.dead_after_s * 1000));
        super::pairs(&tool.config).for_each(|pair| add("--command-property", &pair));
    }
    add("--bootstrap-server", &job.bootstrap);
    add("--topic", &job.topic);
    add("--num-records", &job.records);
    job.config.iter().for_each(|file| add("--command-config", &file.display()));
    argv
}

/// Reads the end of an output that had so many bytes and took so many seconds.
pub(super) fn report(program: Program, said: &str, bytes: u64, seconds: f64) -> Option<Report> {
    let report = match program {
        Program::Kcat => Some(Report { records: bytes, seconds, ..Report::default() }),
        Program::JavaProducer => said.lines().rev().find_map(producer_line),
        Program::JavaApplication => said.lines().rev().find_map(application_line),
        Program::JavaConsumer => said.lines().rev().find_map(consumer_line),
    };
    report.filter(|report| report.records > 0 && report.seconds.is_finite() && report.seconds > 0.0)
}

fn producer_line(line: &str) -> Option<Report> {
    let before = |label: &str| line.split_once(label)?.0.rsplit(' ').next()?.parse::<f64>().ok();
    let records = before(" records sent")?;
    let figures = vec![("tool.mean_ms", before(" ms avg")?), ("tool.p99_ms", before(" ms 99th")?)];
    Some(Report { records: records as u64, seconds: records / before(" records/sec")?, figures, ..Report::default() })
}

fn application_line(line: &str) -> Option<Report> {
    let ["received", records, seconds, median, p99] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
    let figures = vec![("tool.e2e_p50_us", median.parse().ok()?), ("tool.e2e_p99_us", p99.parse().ok()?)];
    Some(Report { records: records.parse().ok()?, seconds: seconds.parse().ok()?, figures, ..Report::default() })
}

fn consumer_line(line: &str) -> Option<Report> {
    let [_, _, _, _, records, _, _, fetch_ms, _, _] = line.split(", ").collect::<Vec<_>>()[..] else { return None };
    Some(Report { records: records.parse().ok()?, seconds: fetch_ms.parse::<f64>().ok()? / 1e3, ..Report::default() })
}

/// Events of a shop, each a line of exactly so many bytes.
pub(super) fn json_lines(bytes: usize) -> String {
    const KEYS: [&str; 8] = ["customer", "status", "order_id", "channel", "amount_cents", "category", "session", "warehouse"];
    const WORDS: [&str; 8] = ["created", "paid", "shipped", "returned", "mobile", "garden", "kitchen", "north"];
    let (mut random, mut text) = (SplitMix64::new(1), String::new());
    while text.len() < PAYLOAD_BYTES {
        let mut line = format!("{{\"id\":{}", random.below(1 << 30));
        for (i, key) in KEYS.iter().cycle().enumerate() {
            let value =
                if i.is_multiple_of(2) { random.below(1_000_000).to_string() } else { format!("\"{}\"", WORDS[random.below(WORDS.len())]) };
            let field = format!(",\"{key}_{}\":{value}", i / KEYS.len());
            if line.len() + field.len() >= bytes {
                break;
            }
            line.push_str(&field);
        }
        text.extend([line.as_str(), &" ".repeat(bytes.saturating_sub(line.len() + 1)), "}\n"]);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_final_report_with_records_counts() {
        let read = |program, said: &str| report(program, said, 0, 9.0).map(|report| (report.records, report.seconds));
        let passing = "500 records sent, 250.0 records/sec (0.24 MB/sec), 3.5 ms avg latency, 80.0 ms max latency";
        assert_eq!(read(Program::JavaProducer, passing), None);
        assert_eq!(read(Program::JavaProducer, &format!("{passing}, 2 ms 50th, 5 ms 95th, 7 ms 99th, 9 ms 99.9th.\n")), Some((500, 2.0)));
        let row = "2026-01-01 10:00:00:000, 2026-01-01 10:00:03:500, 0.68, 0.19, 700, 200.0, 3000, 500, 1.36, 1400.0";
        assert_eq!(read(Program::JavaApplication, "a warning\nreceived 900 1.5 3100 6020\n"), Some((900, 1.5)));
        assert_eq!(read(Program::JavaConsumer, row), Some((700, 0.5)));
        assert_eq!(read(Program::JavaConsumer, &row.replace("700", "0")), None);
        assert_eq!(read(Program::Kcat, ""), None);
    }

    #[test]
    fn payloads_are_json_of_the_asked_size() {
        for bytes in [32, 380] {
            for line in json_lines(bytes).lines().take(200) {
                assert!(line.len() == bytes && serde_json::from_str::<serde_json::Value>(line).is_ok(), "{line}");
            }
        }
    }
}
