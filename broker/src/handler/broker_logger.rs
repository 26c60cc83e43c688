//! The BROKER_LOGGER resource of DescribeConfigs and IncrementalAlterConfigs: the log levels of this broker, see `log_level.rs`.
//!
//! Messages and error codes match Apache Kafka 4.3.1.

use coreline_metadata::config::Config;
use coreline_metadata::config::alter::{AlterError, AlterOp};
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::protocol::StrBytes;
use tracing::level_filters::LevelFilter;

use crate::log_level;

/// Code of the resource type.
pub const BROKER_LOGGER: i8 = 8;
/// Config source of these values (KIP-412).
const DYNAMIC_BROKER_LOGGER: i8 = 6;

/// Config type of settings without a type.
const UNKNOWN_TYPE: i8 = 0;

/// A logger and its new level; `None` removes the level.
pub type Change = (String, Option<LevelFilter>);

/// Checks that the resource is this broker.
fn check_broker(config: &Config, name: &str) -> Result<(), AlterError> {
    let refuse = |message: String| Err(AlterError::new(ErrorCode::InvalidRequest, message));
    match name.parse::<i32>() {
        _ if name.is_empty() => refuse("Loggers belong to one broker; name its id".to_owned()),
        Err(_) => refuse(format!("A broker is named by its number, not by '{name}'")),
        Ok(id) if id != config.node_id => refuse(format!("This is broker {}, not {name}", config.node_id)),
        Ok(_) => Ok(()),
    }
}

/// All loggers, or the requested ones.
pub fn describe(config: &Config, name: &str, keys: Option<&[StrBytes]>) -> Result<Vec<DescribeConfigsResourceResult>, AlterError> {
    check_broker(config, name)?;
    let wanted = |logger: &str| keys.is_none_or(|keys| keys.is_empty() || keys.iter().any(|key| key.as_str() == logger));
    let entry = |(logger, level): (&'static str, &'static str)| {
        DescribeConfigsResourceResult::default()
            .with_name(logger.into())
            .with_value(Some(level.into()))
            .with_config_source(DYNAMIC_BROKER_LOGGER)
            // Loggers have no type and no documentation. As in Kafka, the documentation is an empty text, even if it was not requested.
            .with_config_type(UNKNOWN_TYPE)
            .with_documentation(Some(StrBytes::default()))
    };
    Ok(log_level::describe().into_iter().filter(|(logger, _)| wanted(logger)).map(entry).collect())
}

/// Validates the requested changes.
pub fn changes(config: &Config, asked: &AlterConfigsResource) -> Result<Vec<Change>, AlterError> {
    check_broker(config, &asked.resource_name)?;
    asked.configs.iter().map(|c| change(&c.name, c.config_operation, c.value.as_deref())).collect()
}

fn change(logger: &str, operation: i8, level: Option<&str>) -> Result<Change, AlterError> {
    let exists = || match log_level::LOGGERS.contains(&logger) {
        true => Ok(()),
        false => Err(AlterError::new(ErrorCode::InvalidConfig, format!("The broker has no logger {logger}"))),
    };
    let refuse = |message: String| Err(AlterError::new(ErrorCode::InvalidRequest, message));
    match AlterOp::from_code(operation) {
        Some(AlterOp::Set) => {
            exists()?;
            let text = level.unwrap_or_default();
            let message = || format!("Logger {logger} takes FATAL, ERROR, WARN, INFO, DEBUG or TRACE, not {text}");
            let level = log_level::parse(text).ok_or_else(|| AlterError::new(ErrorCode::InvalidConfig, message()))?;
            Ok((logger.to_owned(), Some(level)))
        }
        Some(AlterOp::Delete) if logger == log_level::ROOT => refuse("The root logger always needs a level".to_owned()),
        Some(AlterOp::Delete) => exists().map(|()| (logger.to_owned(), None)),
        Some(AlterOp::Append) => refuse("APPEND needs a list, and a logger has one level".to_owned()),
        Some(AlterOp::Subtract) => refuse("SUBTRACT needs a list, and a logger has one level".to_owned()),
        None => refuse(format!("Operation {operation} is none of SET, DELETE, APPEND and SUBTRACT")),
    }
}

/// Applies changes.
pub fn apply(changes: &[Change]) {
    log_level::alter(changes.iter().map(|(logger, level)| (logger.as_str(), *level)));
    for (logger, level) in changes {
        tracing::info!(logger, level = level.map_or("inherited from root".to_owned(), |level| level.to_string()), "log level changed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_changes_are_refused_in_kafkas_words() {
        let code = |logger, operation, level| change(logger, operation, level).map_err(|e| (e.code.code(), e.message));
        assert_eq!(code("no.such", 0, Some("DEBUG")), Err((40, "The broker has no logger no.such".to_string())));
        assert_eq!(code("no.such", 1, None), Err((40, "The broker has no logger no.such".to_string())));
        let words = "Logger root takes FATAL, ERROR, WARN, INFO, DEBUG or TRACE, not LOUD";
        assert_eq!(code("root", 0, Some("LOUD")), Err((40, words.to_string())));
        assert_eq!(code("root", 1, None), Err((42, "The root logger always needs a level".to_string())));
        assert_eq!(code("root", 2, Some("INFO")), Err((42, "APPEND needs a list, and a logger has one level".to_string())));
        assert_eq!(code("coreline_storage", 0, Some("TRACE")), Ok(("coreline_storage".to_string(), Some(LevelFilter::TRACE))));
        assert_eq!(code("coreline_storage", 1, None), Ok(("coreline_storage".to_string(), None)));
    }

    #[test]
    fn only_this_broker_has_loggers() {
        let config = Config::default();
        let described = describe(&config, "1", None).expect("this broker");
        assert_eq!(described.len(), log_level::LOGGERS.len());
        assert!(described.iter().all(|entry| entry.config_source == 6 && !entry.read_only));
        let one = describe(&config, "1", Some(&["root".into(), "x".into()])).expect("this broker");
        assert_eq!(one.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>(), ["root"]);
        for name in ["", "2", "x"] {
            assert_eq!(describe(&config, name, None).map_err(|e| e.code), Err(ErrorCode::InvalidRequest), "{name:?}");
        }
    }
}
