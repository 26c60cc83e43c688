"""Planned work and plain load, during which no alert may fire. The rules have their real waits."""

import time

from alerts.site import Site
from rig.stage import TrialError, run

# The manual promises this for `/metrics/brief`.
SERIES_MAX = 2000
# An alert without a wait has been evaluated by then.
AFTERMATH_S = 30


def in_use(site: Site) -> None:
    site.start(3)
    site.ask("topic create orders -p 6")
    site.ask("offsets commit shop orders:0=0")
    site.watch()
    site.load("orders", 10)
    site.scrape()


def rolling_restart(site: Site) -> None:
    """two rolling restarts, each time with the controller first"""
    in_use(site)
    for _ in range(2):
        left = list(site.nodes)
        while left:
            controller = site.controller()
            node = controller if controller in left else left[0]
            left.remove(node)
            site.stop(node)
            site.revive(node)
            site.await_ready(node)
            time.sleep(10)
    time.sleep(AFTERMATH_S)
    site.has_been_silent()


def drain(site: Site) -> None:
    """a node is drained, off for two minutes, and resumed"""
    in_use(site)
    site.ask("cluster drain 3")
    time.sleep(site.minutes * 60)
    site.stop(3)
    time.sleep(120)
    site.revive(3)
    site.await_ready(3)
    site.ask("cluster resume 3")
    time.sleep(AFTERMATH_S)
    site.has_been_silent()


def full_load(site: Site) -> None:
    """producers and a consumer at full speed"""
    site.start(3, "log.retention.check.interval.ms=1000", "journal.file.bytes=67108864")
    site.scrape()
    settings = ["producers.acks=all", "warmup_max_s=0"]
    settings += ["topic.config.segment.bytes=33554432", "topic.config.retention.bytes=134217728"]
    options = ["--yes", f"--duration={site.minutes * 60}", *(f"--set={one}" for one in settings)]
    # Its own verdict is about the speed.
    run(
        [site.stage.bench, "run", "throughput", "--no-probe", "-b", site.bootstrap, *options],
        (0, 1),
    )
    site.has_been_silent()
    most = site.prometheus.ask("max(max_over_time(scrape_samples_scraped[1d]))")[0]["value"][1]
    print(f"  a node had at most {most} series")
    if int(most) > SERIES_MAX:
        raise TrialError(f"that is more than {SERIES_MAX}")


ALL = (rolling_restart, drain, full_load)
