//! The `coreline` binary: parses the command line, then runs a command or the broker.

use std::process::ExitCode;
use std::sync::Arc;

use coreline_broker::start::cli::{self, Command, EXIT_USAGE};
use coreline_broker::start::config_stored::MetadataLogs;
use coreline_broker::start::stopped_node::StoppedNode;
use coreline_broker::start::{bundle, clone, dev, logging, preflight, private_files, recover, shards};
use coreline_dataplane::error::Fatal;
use coreline_dataplane::sandbox;
use coreline_dataplane::security::audit;
use coreline_dataplane::sys::{self, Allocator};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    // Until the settings are known. Reading them would otherwise take 10 MB of huge pages, which stay.
    preflight::set_huge_pages(false);
    coreline_schema::serve_if_child(|| {
        // Not the idle class: on a busy host, a registration would wait for minutes.
        sys::give_way(false);
        sys::lower_this_thread();
    });
    let command = cli::parse();
    if matches!(command, Command::Serve(_) | Command::Dev(_) | Command::Log(_) | Command::Recover(_) | Command::Clone(_)) {
        private_files::keep_from_others();
    }
    let exit = |code: i32| ExitCode::from(u8::try_from(code).unwrap_or(1));
    let report = |said: Result<String, _>| {
        exit(said.map_or_else(|failure| coreline_cli::exit_code(Err(failure)), |said| coreline_cli::print(&said)))
    };
    let config = match command {
        Command::Serve(_) if !dev::end_with_keeper() => return ExitCode::FAILURE,
        Command::Serve(config) => Arc::new(*config),
        Command::Dev(command) => return exit(dev::run(&command)),
        Command::Log(command) => return exit(coreline_cli::exit_code(coreline_offline::run(&command, &StoppedNode))),
        Command::Bundle(wanted) => return report(bundle::write(&wanted)),
        Command::Recover(command) => return report(recover::recover(&command)),
        Command::Clone(command) => return report(clone::clone(&command)),
        Command::Tool(command) => return exit(coreline_cli::run(&command)),
        Command::Config(command) => return exit(coreline_cli::run_config(&command, &MetadataLogs)),
        Command::Print(text) => return exit(coreline_cli::print(&text)),
    };
    preflight::before_threads();
    logging::init(&config);
    // Debug builds are for the tests.
    if env!("CORELINE_BASE_PROFILE") != "release" && !cfg!(debug_assertions) {
        tracing::warn!("this build is for trying Coreline out: for measurements and for production, build it with `cargo build --release`");
    }
    let fail = |sentence: &str, is_for_good: bool| {
        logging::finish();
        eprintln!("coreline: {}", sandbox::explain(&config.without_supplied(sentence)));
        ExitCode::from(if is_for_good { EXIT_USAGE as u8 } else { 1 })
    };
    if let Err(sentence) = preflight::kept_paths::check_settings(&config) {
        return fail(&sentence, true);
    }
    if let Err(error) = preflight::named_files::prepare_audit_log(&config).and_then(audit::start) {
        let fatal = Fatal::new(format!("cannot open audit.log.path {}: {error}", config.audit_log_path.as_deref().unwrap_or_default()));
        return fail(&fatal.sentence, preflight::trial::blames_files(&config, &fatal) || !preflight::trial::of_files(&config).is_empty());
    }
    preflight::set_huge_pages(config.runtime_huge_pages);
    if config.tail_huge_pages && !config.runtime_huge_pages {
        preflight::allow_huge_pages_for_records();
    }
    let ended = shards::run(Arc::clone(&config), cli::read_again);
    audit::finish();
    logging::finish();
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(fatal) => fail(&fatal.sentence, preflight::trial::blames_files(&config, &fatal)),
    }
}
