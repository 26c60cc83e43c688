//! Start-up and shutdown order of the process and of each shard.
//!
//! ```text
//!  main: preflight, lock the data directory, bind the listeners, watchdog thread, one pinned executor per shard
//!  each shard                                       enters
//!    joins the mesh; shard 0: `metadata::open`        Recovered   (quorum leads, store recovered, image known)
//!    opens its partitions, answers the mesh           Meshed
//!    shard 0: publishes, loads the groups             Serving     (listeners accept, "ready")
//!    ... until a signal ...                           Draining    (no new requests, parked ones answered)
//!    waits for its requests in flight                 Stopping    (stores flush and close)
//!                                                     Flushed     (shard 0 records the clean shutdown, the shards end)
//! ```
//! A node of a cluster has further phases before `Serving` and before `Draining` (`shard/lifecycle.rs`).
//! Each shard waits for all others before the next phase. Any failure ends the process with an error message.

use std::cell::OnceCell;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use coreline_dataplane::error::{Fatal, judge_storage, no_randomness, panic_text};
use coreline_dataplane::metrics::{ShardMetrics, slow_log};
use coreline_dataplane::net::accept::{self, BoundListener, Entrance, Net};
use coreline_dataplane::net::quota::{ConnectionLimits, ConnectionQuota};
use coreline_dataplane::net::{operator, read_ahead};
use coreline_dataplane::peer::sockets::Sockets;
use coreline_dataplane::peer::{Hello, Identity, Peers};
use coreline_dataplane::quota::{QuotaRegistry, WindowSpec};
use coreline_dataplane::runtime::mesh::{self, MeshEnd};
use coreline_dataplane::runtime::task_queue::{self, Queue};
use coreline_dataplane::runtime::watchdog::{self, Pulse};
use coreline_dataplane::runtime::{ShardId, clock};
use coreline_dataplane::security::kerberos::Kerberos;
use coreline_dataplane::security::oauth::Providers;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::lifecycle::{Event, Lifecycle, Phase};
use coreline_dataplane::shard::messages::{ShardReply, ShardRequest};
use coreline_dataplane::shard::node::{latency, slow_requests};
use coreline_dataplane::tls::Certificates;
use coreline_dataplane::{limits, random, record_path, sys, time};
use coreline_metadata::Endpoint;
use coreline_metadata::config::live::Reloads;
use coreline_metadata::config::promise::CLUSTER_WIDE_KEYS;
use coreline_metadata::config::{Config, Source, effective};
use coreline_reactor::{Crew, Executor, run_on_cpus};
use socket2::Socket;

use crate::log_level;
use crate::start::addresses::resolve_port;
use crate::start::core::{Core, CoreResources, Process};
use crate::start::cpu_plan::Seat;
use crate::start::data_dirs::DataDirs;
use crate::start::{admin, guarding, logging, memory_dir, preflight, private_files, shutdown};

/// Runs the broker until it is stopped or fails. `read_again` reads the current configuration for a reload.
pub fn run(config: Arc<Config>, read_again: impl Fn() -> Result<Config, String>) -> Result<(), Fatal> {
    let started = time::now();
    tracing::info!("coreline {}", super::VERSION);
    for note in config.notes() {
        tracing::warn!("{note}");
    }
    for port in config.open_ports() {
        tracing::warn!("{}", port.warning);
    }
    let freed = super::full_disk::free_deleted(&config);
    let (budget, mut cpus) = super::resources::divide(&config)?;
    budget.notes.iter().for_each(|note| tracing::info!("{note}"));
    budget.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let (config, read_again) = (Arc::new(config.within(&budget)), || read_again().map(|fresh| fresh.within(&budget)));
    let seats = cpus.take(budget.shards as usize);
    let certificates = Arc::new(Certificates::load(&config).map_err(Fatal::new)?);
    let guard = admin::Guard::new(&config, certificates.admin.clone()).map_err(Fatal::new)?;
    let kerberos = Arc::new(Kerberos::start(&config).map_err(Fatal::new)?);
    let tier = coreline_dataplane::tier::NodeTier::open(&config).map_err(Fatal::new)?;
    let dirs = DataDirs::find(&config)?;
    super::clock_watch::begin(dirs.first());
    let plan = preflight::check_node(&config, budget.shards as i32, dirs.first())?;
    coreline_dataplane::program::describe(env!("CORELINE_BUILD_COMMIT"), coreline_reactor::IoMode::current().name());
    // Held until the process ends.
    let _idle_bound = preflight::hold_cpu_latency(config.runtime_cpu_latency_us);
    let dirs = dirs.take(&config, plan.shards)?;
    let count = u16::try_from(plan.shards).map_err(|_| Fatal::new("too many shards: the limit is 65535"))?;

    let providers = Arc::new(Providers::start(&config).map_err(Fatal::new)?);
    let (mut operator_socket, _socket_file) = operator::bind(&config, dirs.node.original().dir.root())?.unzip();

    let (events, received) = mpsc::channel();
    let lifecycle = Arc::new(Lifecycle::new(events));
    lifecycle.deletions.freed.get_or_init(|| freed);
    shutdown::signals::watch(Arc::clone(&lifecycle))?;

    let (listeners, endpoints) = bind_listeners(&config, &certificates, count)?;
    super::resources::size_buffers(&budget);
    let (mut admin_listeners, admin_bound) = bind_admin(&config)?;
    tracing::info!("admin on http://{admin_bound}");
    let mut networks = if config.is_clustered() { bind_cluster(&config, &certificates, count)? } else { Vec::new() }.into_iter();
    let bound = listeners.first().map_or(&[][..], Vec::as_slice);
    super::console::start(&super::console::Node { config: &config, certificates: &certificates, bound, endpoints: &endpoints })?;
    let admin_calls = admin_listeners.pop().map(|socket| admin::listen(socket, guard)).transpose();
    let mut admin_calls = admin_calls.map_err(|error| Fatal::new(format!("admin listener: {error}")))?;
    let boot_id = if config.is_clustered() { boot_id() } else { [0; 16] };

    certificates.watch().map_err(|error| Fatal::new(format!("cannot start the thread for certificates: {error}")))?;
    slow_log::start(dirs.first()).map_err(|error| Fatal::new(format!("cannot start the thread for slow requests: {error}")))?;
    let threads = usize::try_from(config.read_ahead_threads).unwrap_or(1);
    read_ahead::start(threads, u64::try_from(config.read_ahead_bytes).unwrap_or(0))
        .map_err(|error| Fatal::new(format!("cannot start the read-ahead threads: {error}")))?;

    let window = WindowSpec::new(config.quota_window_num, config.quota_window_size_seconds);
    let quota = ConnectionQuota::new(ConnectionLimits::from_settings(&config), window);
    quota.set_files_max(effective::connections_max(&config, plan.descriptors, u64::from(count)));
    let controller_window = WindowSpec::new(config.controller_quota_window_num, config.controller_quota_window_size_seconds);
    let pulses = Pulse::for_shards(count);
    let entrances =
        Vec::from_iter(listeners.iter().take(1).flatten().filter_map(|listener| listener.socket.local_addr().ok()?.as_socket()));
    let _watchdog = guarding::start(&config, &lifecycle, &pulses, entrances.clone())
        .map_err(|error| Fatal::new(format!("cannot start the watchdog thread: {error}")))?;

    let process = Process {
        config: Arc::clone(&config),
        lifecycle: Arc::clone(&lifecycle),
        endpoints,
        boot_id,
        buckets: Arc::new(QuotaRegistry::new(window, controller_window)),
        refused_batches: Arc::default(),
        telemetry: Arc::default(),
        providers,
        kerberos,
        tier,
        boot: Arc::default(),
    };
    let reloads = Arc::new(Reloads::default());
    let memory_dir = memory_dir::choose(&config.journal_memory_dir);
    let mut threads = Vec::new();
    let ends = mesh::ends::<ShardRequest, ShardReply>(&pulses);
    for (i, ((mesh, listeners), pulse)) in ends.into_iter().zip(listeners).zip(&pulses).enumerate() {
        let setup = Setup {
            id: ShardId(i as u16),
            seat: seats[i].0.clone(),
            crew: seats[i].1.clone(),
            io_memory: plan.io_memory,
            segment_files: effective::segment_files_max(&config, plan.descriptors, u64::from(count)),
            sendfile: plan.reports_residency && dirs.reports_residency,
            process: process.clone(),
            pulse: Arc::clone(pulse),
            mesh,
            listeners,
            admin: admin_calls.take(),
            operator: operator_socket.take(),
            network: networks.next(),
            quota: Arc::clone(&quota),
            certificates: Arc::clone(&certificates),
            reloads: Arc::clone(&reloads),
            memory_dir: memory_dir.clone(),
            dirs: Arc::clone(&dirs),
        };
        let thread = std::thread::Builder::new().name(shard_name(ShardId(i as u16))).spawn(move || thread_main(setup));
        threads.push(thread.map_err(|error| Fatal::new(format!("cannot start the thread of shard {i}: {error}")))?);
    }

    // In parallel with the start, because these checks take longer than it. Preflight has already handled fatal findings.
    let data_dir = dirs.first().to_owned();
    let _ = std::thread::Builder::new().name("host-check".into()).spawn(move || preflight::advise(&data_dir));
    // Lock memory only after the start has released its temporary memory, because locked memory cannot be released.
    let before_serving = || {
        private_files::narrow(&dirs.node.volumes()[0].dir);
        preflight::lock_memory(config.runtime_memory_lock)
    };
    let on_reload = || {
        // Each port logs its own failure.
        let _ = certificates.reload();
        match process.boot.get().map(|boot| &boot.config) {
            Some(config) => reload(config, &reloads, read_again().map(|fresh| fresh.with_node_id(config.broker_id()))),
            None if config.is_clustered() => tracing::error!("configuration not reloaded: this node has not joined its cluster yet"),
            None => reload(&config, &reloads, read_again()),
        }
    };
    shutdown::supervise(&received, &lifecycle, (usize::from(count), config.is_clustered()), started, before_serving, on_reload)
        .inspect_err(|_| guarding::give_up(&lifecycle, &entrances))?;
    // The shards of a node that is stopped while it waits for its cluster end with the process.
    for thread in threads.into_iter().filter(|_| lifecycle.phase() == Phase::Flushed) {
        // Panics were already reported as events.
        let _ = thread.join();
    }
    pulses.iter().take(1).for_each(|pulse| pulse.standstills().settle());
    slow_log::finish();
    tracing::info!("stopped");
    Ok(())
}

/// Compares the new configuration with the running one, passes changes of dynamic settings to the shards, and logs one line per changed
/// setting.
fn reload(start: &Config, reloads: &Reloads, fresh: Result<Config, String>) {
    let outcome = match fresh {
        Ok(fresh) => reloads.current().unwrap_or(start).reloaded(&fresh),
        Err(error) => {
            return tracing::error!("configuration not reloaded: {}", error.replace('\n', "; "));
        }
    };
    if outcome.taken.is_empty() && outcome.waiting.is_empty() {
        tracing::info!("configuration reloaded: no changes");
    }
    for change in &outcome.waiting {
        tracing::warn!("configuration reloaded: {change} needs a restart");
    }
    if outcome.taken.is_empty() {
        return;
    }
    let level =
        (outcome.config.log_level != reloads.current().unwrap_or(start).log_level).then(|| logging::level(&outcome.config.log_level));
    if !reloads.publish(outcome.config) {
        return tracing::error!("configuration not applied: too many reloads; restart the broker to apply further changes");
    }
    for change in &outcome.taken {
        let is_shared = start.is_clustered() && CLUSTER_WIDE_KEYS.iter().any(|key| change.starts_with(&format!("{key}:")));
        tracing::info!("configuration reloaded: {change} {}", if is_shared { "applies once all nodes' files agree" } else { "applied" });
    }
    if let Some(level) = level {
        log_level::alter([(log_level::ROOT, Some(level))]);
    }
}

/// Binds every listener once per shard: the sockets by shard, and what clients are told of them.
fn bind_listeners(config: &Config, certificates: &Certificates, shards: u16) -> Result<(Vec<Vec<BoundListener>>, Vec<Endpoint>), Fatal> {
    let mut by_shard: Vec<Vec<BoundListener>> = (0..shards).map(|_| Vec::new()).collect();
    let mut endpoints = Vec::new();
    for (i, listener) in config.client_listeners().iter().enumerate() {
        let address = resolve_port(&listener.bind_address(), listener.has_no_host(), "listeners")?;
        let (sockets, bound) = accept::bind(address, shards, "listeners")?;
        // Scripts and tests read the port of the first listener from its line; connections are accepted when the last line, "ready", is
        // there.
        match i {
            0 => tracing::info!("listening on {bound}"),
            _ => tracing::info!("listener {} on {bound}", listener.name),
        }
        let entrance = Entrance {
            name: Arc::from(listener.name.as_str()),
            protocol: listener.protocol,
            tls: certificates.of_listener(&listener.name),
        };
        for (of_shard, socket) in by_shard.iter_mut().zip(sockets) {
            of_shard.push(BoundListener { entrance: entrance.clone(), socket });
        }
        if let Some(second) = config.second_listener_address() {
            match accept::bind(resolve_port(&second, true, "listeners")?, shards, "the advertised port") {
                Ok((sockets, bound)) => {
                    tracing::info!("listener {} also on {bound}", listener.name);
                    let bound = sockets.into_iter().map(|socket| BoundListener { entrance: entrance.clone(), socket });
                    by_shard.iter_mut().zip(bound).for_each(|(of_shard, bound)| of_shard.push(bound));
                }
                // It may be published to the first one.
                Err(fatal) => tracing::warn!("listener {} is only on {bound}: {}", listener.name, fatal.sentence),
            }
        }
        let mut advertised = listener.advertised(bound);
        // Clients would refuse a host name that the certificate does not have.
        if let Some((address, tls)) = advertised.as_mut().zip(entrance.tls).filter(|_| listener.advertises_host_name())
            && let Some(name) = tls.name_instead_of(&address.host)
        {
            tracing::warn!(
                "clients of listener {} are told {name} instead, because its certificate is not for {}",
                listener.name,
                address.host
            );
            address.host = name;
        }
        endpoints.extend(advertised.map(|address| Endpoint { name: listener.name.clone(), host: address.host, port: address.port }));
    }
    Ok((by_shard, endpoints))
}

/// Binds the admin listener. Several nodes of a cluster may run on one host, so there the default port gives way to a free one.
fn bind_admin(config: &Config) -> Result<(Vec<Socket>, SocketAddr), Fatal> {
    let address = resolve_port(&config.admin_listen(), config.admin_listen.starts_with(':'), "admin.listen")?;
    if !config.is_clustered() || config.entry("admin.listen").is_some_and(|(_, entry)| entry.source != Source::Default) {
        return accept::bind(address, 1, "admin.listen");
    }
    // Only a port that listens is taken for certain.
    let listens = |(sockets, _): &(Vec<Socket>, _)| sockets.iter().all(|socket| socket.listen(1).is_ok());
    accept::bind(address, 1, "admin.listen").ok().filter(listens).map(Ok).unwrap_or_else(|| {
        tracing::warn!("admin.listen {address} is in use: taking a free port; choose one with --admin-listen");
        accept::bind(SocketAddr::new(address.ip(), 0), 1, "admin.listen")
    })
}

/// Binds the port between nodes: each shard's part of the network, with the identity that they share.
fn bind_cluster(config: &Config, certificates: &Certificates, shards: u16) -> Result<Vec<(Sockets, Identity)>, Fatal> {
    let address = resolve_port(&config.cluster_bind_address(), config.cluster_port_has_no_host(), "cluster.listen")?;
    let (sockets, bound) = accept::bind(address, 1, "cluster.listen")?;
    let address = config.cluster_address(bound).to_string();
    tracing::info!("port between nodes on {bound}, reached as {address}");
    if config.joins_other_hosts() && !config.cluster_address(bound).is_public() {
        let how = "set listeners (--listen) to an address that they reach, or set cluster.listen and cluster.advertise";
        tracing::warn!("--join names other hosts, but this node has the loopback address {address} for them: {how}");
    }
    // The consensus library logs an error for each message to a node that is down. `cluster/` reports what an operator needs.
    if !matches!(config.log_level.as_str(), "debug" | "trace") {
        log_level::alter([(log_level::LIBRARY, Some(logging::level("off")))]);
    }
    let mut incarnation = [0; 16];
    random::fill(&mut incarnation).map_err(no_randomness)?;
    let identity = Identity::new(Hello::new(address, incarnation, shards));
    Ok(sockets
        .into_iter()
        .flat_map(|port| Sockets::of_shards(port, shards, certificates.cluster.as_ref()))
        .map(|part| (part, identity.clone()))
        .collect())
}

/// The id of this boot of the machine; zero if the kernel does not say.
fn boot_id() -> [u8; 16] {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    uuid::Uuid::parse_str(text.trim()).map_or([0; 16], uuid::Uuid::into_bytes)
}

/// The arguments of a shard's thread.
struct Setup {
    id: ShardId,
    seat: Seat,
    crew: Option<Arc<Crew>>,
    io_memory: usize,
    /// Segment files it may keep open.
    segment_files: usize,
    /// Whether the kernel reports page cache residency, so that `sendfile` never blocks on the disk.
    sendfile: bool,
    process: Process,
    pulse: Arc<Pulse>,
    mesh: MeshEnd<ShardRequest, ShardReply>,
    listeners: Vec<BoundListener>,
    /// The admin listener, on shard 0.
    admin: Option<admin::Calls>,
    /// The operator socket, on shard 0.
    operator: Option<Socket>,
    /// Only on a node of a cluster.
    network: Option<(Sockets, Identity)>,
    quota: Arc<ConnectionQuota>,
    certificates: Arc<Certificates>,
    reloads: Arc<Reloads>,
    /// For memory that outlives the process.
    memory_dir: Option<PathBuf>,
    dirs: Arc<DataDirs>,
}

/// Name of a shard's thread, as `ps -L` and `perf` show it.
fn shard_name(id: ShardId) -> String {
    format!("shard-{}", id.0)
}

/// Names the calling thread, up to 15 bytes; errors are ignored.
fn name_this_thread(name: &str) {
    if let Ok(name) = std::ffi::CString::new(name) {
        let _ = nix::sys::prctl::set_name(&name);
    }
}

/// Main function of a shard's thread: creates the executor, runs the shard and reports how it ended.
fn thread_main(setup: Setup) {
    let (id, lifecycle, pulse) = (setup.id, Arc::clone(&setup.process.lifecycle), Arc::clone(&setup.pulse));
    let outcome = std::panic::catch_unwind(AssertUnwindSafe(|| {
        // The executor's pool threads inherit this name, and the CPUs of the shard's NUMA node if the kernel allows them.
        let _ = run_on_cpus(0, &setup.seat.near);
        name_this_thread(&format!("pool-{}", id.0));
        let (config, cpu) = (Arc::clone(&setup.process.config), setup.seat.cpu);
        coreline_dataplane::spare::keep_buffers_within(config.request_memory_bytes.unsigned_abs() as usize);
        let executor = Executor {
            cpu,
            crew: setup.crew.clone(),
            io_memory: setup.io_memory,
            ring_entries: limits::RING_ENTRIES as u32,
            pool_threads: limits::BLOCKING_THREADS,
            spin: Duration::from_micros(config.runtime_spin_us.unsigned_abs().into()),
            busy_max: Duration::from_millis(config.runtime_preempt_timer_ms.unsigned_abs()),
        };
        let turn = super::locked_memory::Turn::take();
        let ran = executor.run(async {
            drop(turn);
            name_this_thread(&shard_name(id));
            // After the pool threads have started, because they keep the kernel's default slice.
            match config.runtime_shard_slice_us {
                0 => {}
                us => drop(sys::take_short_slices(Duration::from_micros(us.unsigned_abs().into()))),
            }
            // Reported before the tasks are dropped, or another shard could report first that this one is gone.
            Box::pin(shard_main(setup)).await.map_err(|fatal| lifecycle.fail(fatal))
        });
        ran.map_err(|error| lifecycle.fail(super::preflight::no_executor(id.0, cpu, &error)))?
    }));
    task_queue::forget();
    pulse.end();
    match outcome {
        Ok(Ok(())) => lifecycle.report(Event::Ended(id)),
        Ok(Err(())) => {}
        Err(panic) => lifecycle.report(Event::Panicked(id, panic_text(&*panic).to_string())),
    }
}

/// Runs a shard from start to end.
async fn shard_main(setup: Setup) -> Result<(), Fatal> {
    let Setup { id, segment_files, sendfile, process, pulse, listeners, dirs, .. } = setup;
    let (config, lifecycle) = (Arc::clone(&process.config), Arc::clone(&process.lifecycle));
    let failed = |what: &str, error: &dyn std::fmt::Display| Fatal::new(format!("shard {id}: {what}: {error}"));
    task_queue::create(Arc::clone(&pulse));
    let timekeeping = clock::start();
    let pokes = watchdog::answer_pokes(id, Arc::clone(&pulse));
    let mesh = record_path::join_mesh(setup.mesh).await;
    let known = Rc::new(OnceCell::new());
    let admin = setup.admin.map(|calls| admin::start(Arc::clone(&lifecycle), Rc::clone(&known), calls));

    if mesh.count() == 1 && !dirs.node.are_several() {
        // Under full load, more of them gain 5 % of rate and make the p99 half as long again.
        coreline_reactor::allow_kernel_workers(1);
    }
    let disks = dirs.open(setup.memory_dir).await.map_err(|error| failed("data directory", &error))?;
    let metrics = Rc::new(ShardMetrics::new(id.0));
    let net = Net::new(&config, Rc::clone(&metrics), setup.quota);
    net.certificates.get_or_init(|| setup.certificates);
    let peers = setup.network.map(|(sockets, identity)| Peers::new(id, identity, Rc::new(sockets)));
    let place = CoreResources { id, segment_files, sendfile, pulse, mesh: mesh.clone(), metrics, connections: net.clone(), peers, known };
    let core = Core::open(&process, place, disks, record_path::on_host()).await?;
    let shard = core.shard();

    // Who connects at the sight of "ready" must not be refused: from here on the kernel queues connections.
    for listener in &listeners {
        let backlog = config.socket_listen_backlog_size.max(limits::LISTEN_BACKLOG_MIN);
        listener.socket.listen(backlog).map_err(|error| failed("listener", &error))?;
    }
    let core = core.serve().await?;
    task_queue::stalls().count_into(Rc::clone(&shard.metrics));

    let mut accepting = accept::start(&shard, &net, listeners, limits::CONNECTIONS_PER_SECOND);
    accepting.push(task_queue::spawn(Queue::Background, "latency_samples", latency::take_samples(Rc::clone(&shard))));
    accepting.push(task_queue::spawn(Queue::Background, "latency_samples", slow_requests::run(Rc::clone(&shard))));
    if id == ShardId::METADATA {
        accepting.push(task_queue::spawn(Queue::Background, "metrics_trends", admin::record_trends(Rc::clone(&shard))));
    }
    if let Some(socket) = setup.operator {
        shard.inspector.get_or_init(|| |shard| Box::pin(admin::inspect(shard)));
        accepting.push(operator::start(&shard, &net, socket));
    }
    accepting.extend(shard.quorum.is_some().then(|| task_queue::spawn(Queue::Background, "admin", report_catching_up(Rc::clone(&shard)))));
    net.lifecycle.get_or_init(|| Arc::clone(&lifecycle));
    let sweeping = task_queue::spawn(Queue::Background, "connection_sweep", Rc::clone(&net).sweep(id));
    let following = task_queue::spawn(Queue::Background, "reload", follow_reloads(Rc::clone(&shard), setup.reloads));

    let _tidying = Crew::current().map(|_| task_queue::spawn(Queue::Background, "maintenance", give_back_after_start()));

    core.until_stopped().await;
    let stopped_ms = time::now_ms();
    for task in accepting {
        task.cancel().await;
    }
    following.cancel().await;
    core.drain();
    net.drain(Duration::from_millis(u64::try_from(config.shutdown_drain_ms).unwrap_or(0))).await;
    slow_requests::end(&shard, stopped_ms);
    sweeping.cancel().await;
    core.close().await?;
    if let Some(admin) = admin {
        admin.cancel().await;
    }
    mesh.close().await;
    pokes.cancel().await;
    timekeeping.cancel().await;
    Ok(())
}

/// The journal prepares its first file after the start. The allocator of an idle shard would keep those buffers, which adds up over many.
async fn give_back_after_start() {
    for seconds in [1, 4, 25] {
        clock::sleep(Duration::from_secs(seconds)).await;
        sys::give_back_memory();
    }
}

/// Tells the service manager what a node of a cluster waits for after its start, and ends when the node is ready.
async fn report_catching_up(shard: Rc<Shard>) {
    let (mut pause, mut said) = (Duration::from_millis(50), String::new());
    while let Some(why) = shard.quorum.as_ref().and_then(|quorum| quorum.not_ready()) {
        if why != said {
            shard.lifecycle.report(Event::Waiting(why.clone()));
        }
        clock::sleep(pause).await;
        (pause, said) = ((2 * pause).min(Duration::from_secs(1)), why);
    }
    tracing::info!("caught up with the cluster");
    shard.lifecycle.report(Event::CaughtUp);
}

/// Runs on every shard, in `Serving`: applies each reloaded configuration.
async fn follow_reloads(shard: Rc<Shard>, reloads: Arc<Reloads>) {
    let mut seen = 0;
    loop {
        let (number, config) = reloads.after(seen).await;
        seen = number;
        if let Err(error) = shard.reconfigure(config).await {
            shard.lifecycle.fail(judge_storage(&error).of(format!("shard {}: cannot apply the configuration", shard.id)));
        }
    }
}
