//! The listeners of a container, which follow from whichever of `listeners` and `advertised.listeners` is set. Pure.
//!
//! | set | listens | clients are told |
//! |---|---|---|
//! | neither | on 9092 | 127.0.0.1:9092, the published port |
//! | `advertised.listeners` | on each of its ports; a single listener also on 9092, to which any port may be published | that |
//! | `listeners` | there | what Kafka tells them; for 0.0.0.0:9092 alone, which Kafka refuses, 127.0.0.1:9092 |

use super::file::FileValue;
use super::listener::{ListenerSettings, items, parse_address};
use super::{Config, ConfigBuilder, HostPort, Settings, Source, registry};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PORT: u16 = 9092;

impl ConfigBuilder {
    /// Applies the table above.
    pub(super) fn derive_listeners(&mut self) {
        let settings = Settings::from_values(&Vec::from_iter(self.entries.iter().map(|entry| entry.value.clone())));
        if !settings.container_listeners {
            return;
        }
        let has_listeners = registry::broker_index(LISTENERS).is_some_and(|index| self.entries[index].source != Source::Default);
        let written = ListenerSettings { controllers: settings.controller_listener_names.as_deref(), ..ListenerSettings::default() };
        let for_clients = |text| Vec::from_iter(items(text).filter(|(name, _)| !written.is_controller(name)));
        let derived = match (has_listeners, settings.advertised_listeners.as_deref()) {
            (false, None) => vec![(LISTENERS, format!("PLAINTEXT://:{PORT}")), (ADVERTISED, format!("PLAINTEXT://127.0.0.1:{PORT}"))],
            (false, Some(advertised)) => {
                let is_single = for_clients(advertised).len() == 1;
                let listener = |(name, address)| {
                    let own = parse_address(address).ok().filter(|_| !is_single || written.is_controller(name));
                    format!("{name}://:{}", own.map_or(PORT, |address| address.port))
                };
                vec![(LISTENERS, Vec::from_iter(items(advertised).map(listener)).join(","))]
            }
            (true, None) => match for_clients(&settings.listeners)[..] {
                [(name, "0.0.0.0:9092")] => vec![(ADVERTISED, format!("{name}://127.0.0.1:{PORT}"))],
                _ => Vec::new(),
            },
            (true, Some(_)) => Vec::new(),
        };
        derived.into_iter().for_each(|(key, text)| self.apply(key, &FileValue::Plain(text), derivation(), false));
    }
}

fn derivation() -> Source {
    Source::Flag("derived for a container (KAFKA_LISTENERS overrides it)")
}

impl Config {
    /// Where the only listener of a container listens besides 9092: on its advertised port, unless this node needs that otherwise.
    pub fn second_listener_address(&self) -> Option<HostPort> {
        let [only] = self.client_listeners() else { return None };
        self.entry(LISTENERS).filter(|(_, entry)| entry.source == derivation())?;
        let port = only.advertised(([0; 4], PORT).into())?.port;
        let between_nodes = self.is_clustered().then(|| self.cluster_bind_address());
        let taken = [Some(only.bind_address()), Some(self.admin_listen()), between_nodes, self.console_address(), self.http_address()];
        taken.iter().flatten().all(|other| other.port != port).then(|| HostPort { port, ..only.bind_address() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each listener with its ports and what its clients are told.
    fn listeners(pairs: &str) -> String {
        let image = "container.listeners=true listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT";
        let config = match Config::with(&Vec::from_iter(image.split(' ').chain(pairs.split_whitespace()))) {
            Ok(config) => config,
            Err(error) => return error.to_string(),
        };
        let second = config.second_listener_address().map_or(String::new(), |address| format!("+{}", address.port));
        let shown = config.client_listeners().iter().map(|own| {
            let told = own.advertised(([0; 4], 0).into()).expect("advertised");
            format!("{} {}{second} {told}", own.name, own.bind_address().port)
        });
        Vec::from_iter(shown).join(", ")
    }

    #[test]
    fn what_is_not_set_follows_from_what_is() {
        for (pairs, expected) in [
            ("", "PLAINTEXT 9092 127.0.0.1:9092"),
            ("advertised.listeners=A://kafka:29092,B://localhost:9092", "A 29092 kafka:29092, B 9092 localhost:9092"),
            ("advertised.listeners=A://kafka:29092,CONTROLLER://kafka:9093", "A 9092+29092 kafka:29092"),
            ("advertised.listeners=kafka:9093 cluster.join=kafka,b", "PLAINTEXT 9092 kafka:9093"),
            ("listeners=A://kafka:29092", "A 29092 kafka:29092"),
            ("listeners=SASL_PLAINTEXT://0.0.0.0:9092", "SASL_PLAINTEXT 9092 127.0.0.1:9092"),
            ("listeners=A://:1 advertised.listeners=A://kafka:2", "A 1 kafka:2"),
            ("container.listeners=false advertised.listeners=kafka:2", "PLAINTEXT 9092 kafka:2"),
        ] {
            assert_eq!(listeners(pairs), expected, "{pairs}");
        }
        let refusal = listeners("advertised.listeners=A://a:1,B://b:1");
        assert!(refusal.contains("KAFKA_LISTENERS") && refusal.contains("the same port"), "{refusal}");
    }
}
