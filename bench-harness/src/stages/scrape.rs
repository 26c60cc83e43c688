//! Reads `/metrics` over HTTP and extracts the time of requests by stage.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use super::Band;
use super::pauses::Cumulative;

/// Longest wait for the server's answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// Largest answer that is read, in bytes. A node has about 145 kB for each shard.
const ANSWER_BYTES_MAX: u64 = 256 << 20;
const BAND_REQUESTS: &str = "coreline_request_band_requests_total";
const BAND_STAGE_SECONDS: &str = "coreline_request_band_stage_seconds_total";

/// A sample of `/metrics`, summed over the shards.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scrape {
    /// Bands by API, in order of their bounds.
    pub bands: BTreeMap<String, Vec<Band>>,
    /// Counters without labels but the shard.
    pub counters: BTreeMap<String, f64>,
    /// How long tasks held their shard.
    pub turns: Cumulative,
    /// The long ones, by task and cause.
    pub pauses: BTreeMap<(String, String), Cumulative>,
}

impl Scrape {
    /// Reads the metrics of `HOST:PORT`.
    pub fn fetch(admin: &str) -> io::Result<Scrape> {
        let request = ureq::get(format!("http://{admin}/metrics")).config().proxy(None).max_redirects(0).timeout_global(Some(PATIENCE));
        let mut answer = request.http_status_as_error(false).build().call().map_err(ureq::Error::into_io)?;
        if answer.status() != 200 {
            return Err(io::Error::other(format!("answered HTTP {}", answer.status())));
        }
        let body = answer.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec().map_err(ureq::Error::into_io)?;
        Ok(Scrape::parse(&String::from_utf8_lossy(&body)))
    }

    /// Parses Prometheus text and skips unknown lines.
    pub fn parse(text: &str) -> Scrape {
        let mut scrape = Scrape::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let Some((series, value)) = line.rsplit_once(' ') else { continue };
            let Some(value) = value.parse::<f64>().ok().filter(|value| value.is_finite()) else { continue };
            let (name, labels) = series.split_once('{').map_or((series, ""), |(name, rest)| (name, rest.trim_end_matches('}')));
            let label = |wanted: &str| {
                let pairs = labels.split(',').filter_map(|pair| pair.split_once("=\""));
                pairs.filter(|(key, _)| *key == wanted).map(|(_, value)| value.trim_end_matches('"')).next()
            };
            match name {
                BAND_REQUESTS => {
                    if let Some(band) = scrape.band(label("api"), label("le")) {
                        band.requests += value;
                    }
                }
                BAND_STAGE_SECONDS => {
                    if let (Some(band), Some(stage)) = (scrape.band(label("api"), label("le")), label("stage")) {
                        *band.stage_s.entry(stage.to_string()).or_default() += value;
                    }
                }
                "coreline_turn_seconds_bucket" => scrape.turns.add(label("le"), value),
                "coreline_pause_seconds_bucket" => {
                    if let Some((task, cause)) = label("task").zip(label("cause")) {
                        scrape.pauses.entry((task.into(), cause.into())).or_default().add(label("le"), value);
                    }
                }
                _ if name.starts_with("coreline_")
                    && name.ends_with("_total")
                    && labels.split(',').all(|l| l.is_empty() || l.starts_with("shard=")) =>
                {
                    *scrape.counters.entry(name.to_string()).or_default() += value;
                }
                _ => {}
            }
        }
        scrape
    }

    fn band(&mut self, api: Option<&str>, le: Option<&str>) -> Option<&mut Band> {
        let to_s: f64 = match le? {
            "+Inf" => f64::INFINITY,
            bound => bound.parse().ok()?,
        };
        let bands = self.bands.entry(api?.to_string()).or_default();
        let at = bands.partition_point(|band| band.to_s < to_s);
        if bands.get(at).is_none_or(|band| band.to_s != to_s) {
            bands.insert(at, Band { to_s, ..Band::default() });
        }
        bands.get_mut(at)
    }

    /// The increase since `before`; the whole sample if a counter decreased, because the server was restarted.
    pub(super) fn since(&self, before: &Scrape) -> Scrape {
        let earlier = |api: &str, to_s: f64| before.bands.get(api).and_then(|bands| bands.iter().find(|band| band.to_s == to_s));
        let is_new = before.bands.iter().any(|(api, bands)| {
            let now =
                |to_s: f64| self.bands.get(api).and_then(|all| all.iter().find(|band| band.to_s == to_s)).map_or(0.0, |band| band.requests);
            bands.iter().any(|band| now(band.to_s) < band.requests)
        });
        if is_new {
            return self.clone();
        }
        let mut grown = self.clone();
        for (api, bands) in &mut grown.bands {
            for band in bands {
                let Some(old) = earlier(api, band.to_s) else { continue };
                band.requests -= old.requests;
                for (stage, seconds) in &mut band.stage_s {
                    *seconds = (*seconds - old.stage_s.get(stage).copied().unwrap_or(0.0)).max(0.0);
                }
            }
        }
        for (name, value) in &mut grown.counters {
            *value -= before.counters.get(name).copied().unwrap_or(0.0);
        }
        grown.turns.subtract(&before.turns);
        for (name, times) in &mut grown.pauses {
            before.pauses.get(name).into_iter().for_each(|earlier| times.subtract(earlier));
        }
        grown
    }
}
