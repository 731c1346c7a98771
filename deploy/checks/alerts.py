"""Runs the unit tests of the chart's alerts with Prometheus' own promtool."""

import json
import pathlib
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from typing import Any

CHECKS = pathlib.Path(__file__).resolve().parent


def faults(objects: list[dict[str, Any]]) -> Iterator[str]:
    """The failed tests of the PrometheusRule among the chart's `objects`."""
    rules = [each["spec"] for each in objects if each["kind"] == "PrometheusRule"]
    if not rules:
        yield "alerts: the chart renders no PrometheusRule"
        return
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "rules.yaml").write_text(json.dumps(rules[0]))
        tests = shutil.copy(CHECKS / "alert-tests.yaml", folder)
        command = [str(CHECKS.parent / "prometheus"), "promtool", "test", "rules", str(tests)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        yield f"alert-tests.yaml: {done.stdout}{done.stderr}".strip()
