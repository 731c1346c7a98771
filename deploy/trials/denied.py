"""Three replicas may not read a resource: after ten minutes they ask for it less than once a minute together."""

import json
import re
import sys
import time

from cluster import DEPLOY, get, helm, kubectl, rolled_out
from setting import image_settings

NAMESPACE = "default"
RELEASE = "denied"
NAME = f"{RELEASE}-epp"
GROUP, RESOURCE = "llm-d.ai", "inferenceobjectives"
MINUTES = 10


def trial(options):
    settings = [*image_settings(options.image), "--set=router.modelServers.matchLabels.app=none"]
    helm("install", RELEASE, DEPLOY / "chart", "--namespace", NAMESPACE, *settings)
    try:
        rolled_out(f"statefulset/{NAME}", NAMESPACE)
        counts = [denials()]
        deny()
        for _ in range(2):
            time.sleep(MINUTES * 60)
            counts.append(denials())
        log = kubectl("logs", "--namespace", NAMESPACE, f"{NAME}-0").splitlines()
    finally:
        helm("uninstall", RELEASE, "--namespace", NAMESPACE)
    first, later = counts[1] - counts[0], counts[2] - counts[1]
    print(f"{RESOURCE}.{GROUP} denied: {first} requests in the first {MINUTES} minutes, {later} in the next {MINUTES}")
    print(f"  lines about it in a replica's log: {sum(RESOURCE in line for line in log)}")
    if first == 0:
        sys.exit("nothing was denied")
    if MINUTES <= later:
        sys.exit("one request a minute or more")


def deny():
    """Takes the right to one resource from the replicas' role."""
    rules = [
        {"apiGroups": [group], "resources": [resource], "verbs": rule["verbs"]}
        for rule in get("role", NAME, "--namespace", NAMESPACE)["rules"]
        for group in rule["apiGroups"]
        for resource in rule["resources"]
        if (group, resource) != (GROUP, RESOURCE)
    ]
    kubectl("patch", "role", NAME, "--namespace", NAMESPACE, "--type=merge", "--patch", json.dumps({"rules": rules}))


def denials():
    """How many requests the API server has denied, to anybody."""
    page = kubectl("get", "--raw", "/metrics")
    counts = re.findall(r'^authorization_attempts_total\{result="(?:denied|no-opinion)"\} (\S+)$', page, re.MULTILINE)
    return round(sum(map(float, counts)))
