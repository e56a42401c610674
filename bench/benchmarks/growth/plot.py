"""Draws throughput and p99 over time as SVG, with a numbered line for each event. Invariant: each axis begins at zero, and cuts nothing off."""

import html
import itertools
import math
from collections.abc import Callable, Iterator, Sequence

from .traffic import Traffic

WIDTH, LEFT, RIGHT = 860, 64, 836
PANEL_HEIGHT, GAP, LINE_HEIGHT = 170, 56, 18
POINT_S = 5
TICKS_MAX = 6
CURVE, MARK, GRID = "#1f5fbf", "#b3470b", "#dddddd"


def tick_step(largest: float) -> int:
    steps = (digit * int(10**power) for power in itertools.count() for digit in (1, 2, 5))
    return next(step for step in steps if step * TICKS_MAX >= largest)


def text(x: float, y: float, content: str, anchor: str = "start", colour: str = "black") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{html.escape(content)}</text>'


def panel(top: int, title: str, points: Sequence[tuple[float, float]]) -> Iterator[str]:
    """A point has its position and its value. The curve has a gap where that is not a number."""
    largest = max([1, *(value for _, value in points if not math.isnan(value))])
    step = tick_step(largest)
    ceiling = step * math.ceil(largest / step)

    def y(value: float) -> float:
        return top + PANEL_HEIGHT * (1 - value / ceiling)

    yield text(LEFT, top - 24, title)
    for tick in range(0, ceiling + 1, step):
        yield f'<path d="M{LEFT} {y(tick):.0f}H{RIGHT}" stroke="{GRID}"/>'
        yield text(LEFT - 8, y(tick) + 4, f"{tick:,}", "end")
    for is_gap, run in itertools.groupby(points, lambda point: math.isnan(point[1])):
        if not is_gap:
            corners = " ".join(f"{x:.0f},{y(value):.0f}" for x, value in run)
            yield f'<polyline points="{corners}" fill="none" stroke="{CURVE}" stroke-width="2"/>'


def plot(traffic: Traffic, end_s: int, marks: Sequence[tuple[float, str]]) -> str:
    def x(second: float) -> float:
        return LEFT + (RIGHT - LEFT) * min(second / end_s, 1)

    curves: dict[str, Callable[[range], float]] = {"operations a second": traffic.throughput, "p99, ms": traffic.p99_ms}
    spans = [range(first, min(first + POINT_S, end_s)) for first in range(0, end_s, POINT_S)]
    parts: list[str] = []
    bottom = 0
    for title, value in curves.items():
        top, bottom = bottom + GAP, bottom + GAP + PANEL_HEIGHT
        parts += panel(top, title, [(x(span.start + len(span) / 2), value(span)) for span in spans])
        for number, (second, _) in enumerate(marks, 1):
            parts.append(f'<path d="M{x(second):.0f} {top}V{bottom}" stroke="{MARK}" stroke-dasharray="4 3"/>')
            parts.append(text(x(second), top - 5, str(number), "middle", MARK))
    parts += [text(x(second), bottom + LINE_HEIGHT, f"{second // 60} min", "middle") for second in range(0, end_s + 1, 60 * tick_step(end_s / 120))]
    for number, (second, event) in enumerate(marks, 1):
        parts.append(text(LEFT, bottom + LINE_HEIGHT * (number + 1.5), f"{number}. {event} ({second:.0f} s)", colour=MARK))
    height = bottom + LINE_HEIGHT * (len(marks) + 3)
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="13">'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])
