"""Checks the queries of alerts, dashboard and autoscaler: their form, and that the picker has the metrics they ask for."""

import json
import re

import packages

packages.install_python()

import promql_parser  # noqa: E402
import yaml  # noqa: E402

METRIC = re.compile(r"\b(?:convoy|llm_d_epp)_\w+")


def queries(files):
    """Names and texts of all queries in the chart's files, and in the recipe for KEDA."""
    for alert in yaml.safe_load((files / "alerts.yaml").read_text().replace("{OWN}", '{pod="a"}')):
        yield f"alert {alert['alert']}", alert["expr"]
    for panel in json.loads((files / "dashboard.json").read_text())["panels"]:
        for target in panel["targets"]:
            yield f"panel {panel['title']}", target["expr"].replace("$__rate_interval", "5m")
    scaled = yaml.safe_load((packages.ROOT / "deploy/recipes/keda/scaled-object.yaml").read_text())
    for trigger in scaled["spec"]["triggers"]:
        yield f"trigger {trigger['name']}", trigger["metadata"]["query"]


def faults(files):
    reference = (packages.ROOT / "docs" / "metrics.md").read_text()
    for name, query in queries(files):
        try:
            promql_parser.parse(query)
        except ValueError as error:
            yield f"{name}: {error}"
        for metric in METRIC.findall(query):
            if f"`{re.sub('_(bucket|sum|count)$', '', metric)}`" not in reference:
                yield f"{name}: docs/metrics.md has no {metric}"
