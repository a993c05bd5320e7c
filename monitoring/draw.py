#!/usr/bin/env python3
"""Draws the dashboard for the documentation, with its layout and its queries, but without Grafana.

    monitoring/draw.py http://localhost:9090 SECONDS >docs/how-to/dashboard.svg
"""

import html
import json
import math
import pathlib
import re
import sys
import time
import urllib.parse
import urllib.request

COLUMN, ROW = 50, 24
LINES = ["#73bf69", "#f2cc0c", "#5794f2", "#ff780a", "#b877d9"]
TILES = {"green": "#37872d", "red": "#c4162a", "blue": "#1f60c4", "orange": "#c85a00"}


def series(panel):
    """Yields the name and the points of each series of a panel."""
    for target in panel["targets"]:
        query = re.sub(r"\$juju_\w+", ".*", target["expr"]).replace("$__rate_interval", "15s")
        start = END if target.get("instant") else END - SPAN
        arguments = urllib.parse.urlencode({"query": query, "start": start, "end": END, "step": STEP})
        with urllib.request.urlopen(f"{URL}/api/v1/query_range?{arguments}", timeout=30) as answer:
            for found in json.load(answer)["data"]["result"]:
                name = re.sub(r"{{(\w+)}}", lambda label: found["metric"][label[1]], target["legendFormat"])
                yield name, [(at, float(value)) for at, value in found["values"] if math.isfinite(float(value))]


def shown(value, unit):
    sizes = [(2**30, " GiB"), (2**20, " MiB"), (2**10, " KiB"), (1, " B")]
    scales = {"bytes": sizes, "Bps": sizes, "s": [(1, " s"), (1e-3, " ms"), (1e-6, " µs")], "percentunit": [(0.01, "%")]}
    scale = scales.get(unit, [(1e6, " M"), (1e3, " k"), (1, "")])
    size, name = next((step for step in scale if value >= step[0]), scale[-1])
    return f"{round(value / size, 1):g}{name}" + ("/s" if unit in ("ops", "Bps") else "")


def text(x, y, words, size=12, colour="#eee", anchor="start"):
    print(f'<text x="{x}" y="{y}" font-size="{size}" fill="{colour}" text-anchor="{anchor}">{html.escape(words)}</text>')


def box(x, y, width, height, colour):
    print(f'<rect x="{x + 3}" y="{y + 3}" width="{width - 6}" height="{height - 6}" fill="{colour}"/>')


def stat(panel, x, y, width, height):
    style, mode = panel["fieldConfig"]["defaults"], panel["options"]["textMode"]
    words, steps = style["noValue"], style["thresholds"]["steps"]
    colour = steps[0]["color"]
    for name, [(_, value)] in series(panel):
        words = shown(value, style["unit"])
        for mapping in style["mappings"]:
            words = mapping["options"][words]["text"]
        words = {"name": name, "value_and_name": f"{name} {words}"}.get(mode, words)
        colour = [step["color"] for step in steps if value >= (step["value"] or 0)][-1]
    box(x, y, width, height, TILES[colour])
    text(x + width / 2, y + 62, words, 19, anchor="middle")


def timeseries(panel, x, y, width, height):
    box(x, y, width, height, "#1c1f26")
    lines = list(series(panel))
    top = max((value for _, points in lines for _, value in points), default=0) or 1
    text(x + 72, y + 38, shown(top, panel["fieldConfig"]["defaults"]["unit"]), 10, "#aaa", "end")
    text(x + 72, y + height - 26, "0", 10, "#aaa", "end")
    for index, ((name, points), colour) in enumerate(zip(lines, LINES)):
        path, before = "", 0
        for at, value in points:
            path += "L" if at - before <= STEP else "M"
            path += f"{x + width - 12 - (END - at) / SPAN * (width - 90):.0f} {y + 34 + (1 - value / top) * (height - 64):.0f}"
            before = at
        print(f'<path d="{path}" fill="none" stroke="{colour}" stroke-width="1.5"/>')
        text(x + 12 + 76 * index, y + height - 10, name, 10, colour)


URL, SPAN, END = sys.argv[1], int(sys.argv[2]), int(time.time())
STEP = math.ceil(SPAN / 70)
panels = json.loads(pathlib.Path(__file__).with_name("dashboard.json").read_text())["panels"]
rows = max(panel["gridPos"]["y"] + panel["gridPos"]["h"] for panel in panels)
print(f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {24 * COLUMN} {rows * ROW}" font-family="sans-serif">')
print('<rect width="100%" height="100%" fill="#111217"/>')
for panel in panels:
    place = [panel["gridPos"][key] * size for key, size in zip("xywh", [COLUMN, ROW] * 2)]
    if panel["type"] != "row":
        {"stat": stat, "timeseries": timeseries}[panel["type"]](panel, *place)
    text(place[0] + 10, place[1] + 19, panel["title"], 15 if panel["type"] == "row" else 12)
print("</svg>")
