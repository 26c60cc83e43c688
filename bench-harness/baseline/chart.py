"""Draws the chart of produce latency against load, from a result with load levels."""

import math
from typing import Any, NamedTuple

Json = dict[str, Any]
WIDTH, HEIGHT = 760, 360
LEFT, RIGHT, TOP, BOTTOM = 70, 630, 45, 305
# The two colours differ in brightness too.
BROKERS = {"a": ("Kafka", "#c25e00"), "b": ("Coreline", "#1450a0")}
# Each figure with its name and the dashes of its line.
FIGURES = {"produce p99 us": ("p99", "none"), "produce p50 us": ("median", "6 4")}
LABELS_APART = 15


class Curve(NamedTuple):
    name: str
    colour: str
    dashes: str
    # Records per second, and microseconds.
    points: list[tuple[float, float]]


def curves(levels: list[Json], rows: list[Json]) -> list[Curve]:
    """Those that have a point. A level with too few samples for a figure has none."""
    rates = {level["percent"]: level["rate"] for level in levels}
    found = []
    for side, (broker, colour) in BROKERS.items():
        for figure, (name, dashes) in FIGURES.items():
            own = [row for row in rows if row["figure"] == figure and row[side]]
            points = sorted((rates[row["level"]], row[side]) for row in own)
            found.append(Curve(f"{broker}, {name}", colour, dashes, points))
    return [curve for curve in found if curve.points]


def time_text(us: float) -> str:
    if us >= 1e6:
        return f"{us / 1e6:g} s"
    return f"{us / 1e3:g} ms" if us >= 1e3 else f"{us:g} µs"


def text(x: float, y: float, words: str, anchor: str, colour: str = "#333") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{words}</text>'


def latency_against_load(levels: list[Json], rows: list[Json]) -> str:
    """An SVG document. The axis of the latency is logarithmic."""
    lines = curves(levels, rows)
    powers = [math.log10(us) for curve in lines for _, us in curve.points]
    lowest = math.floor(min(powers, default=2))
    highest = math.floor(max(powers, default=2)) + 1

    def x(rate: float) -> float:
        return LEFT + (RIGHT - LEFT) * rate / float(levels[-1]["rate"])

    def y(us: float) -> float:
        return BOTTOM - (BOTTOM - TOP) * (math.log10(us) - lowest) / (highest - lowest)

    out = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}"',
        f'width="{WIDTH}" font-family="sans-serif" font-size="13">',
        f'<rect width="{WIDTH}" height="{HEIGHT}" fill="#fff"/>',
        text(LEFT, 24, "Produce latency, neither broker flushes; lower is better", "start"),
        text((LEFT + RIGHT) / 2, HEIGHT - 12, "records a second", "middle"),
    ]
    for us in (10**power for power in range(lowest, highest + 1)):
        out.append(f'<path d="M{LEFT} {y(us):.0f}H{RIGHT}" stroke="#ddd"/>')
        out.append(text(LEFT - 8, y(us) + 4, time_text(us), "end"))
    out += [text(x(at["rate"]), BOTTOM + 20, f"{at['rate']:,.0f}", "middle") for at in levels]
    label_y = 0.0
    for curve in sorted(lines, key=lambda curve: -curve.points[-1][1]):
        places = [(round(x(rate)), round(y(us))) for rate, us in curve.points]
        path = " ".join(f"{px},{py}" for px, py in places)
        style = f'stroke="{curve.colour}" stroke-width="2" stroke-dasharray="{curve.dashes}"'
        out.append(f'<polyline points="{path}" fill="none" {style}/>')
        out += [f'<circle cx="{px}" cy="{py}" r="3" fill="{curve.colour}"/>' for px, py in places]
        label_y = max(label_y + LABELS_APART, places[-1][1] + 4)
        out.append(text(RIGHT + 10, label_y, curve.name, "start", curve.colour))
    return "\n".join([*out, "</svg>", ""])
