"""Many pools behind three replicas: each gets its own picks, and pools and configurations change without a restart."""

import collections
import http.client
import json
import sys
import time

import cluster
from cluster import DEPLOY, eventually, get, kubectl, rolled_out
from setting import NAMESPACE, image_settings, with_servers

RELEASE = "many"
PICKER = f"{RELEASE}-epp"
LABELS = f"app.kubernetes.io/name=epp,app.kubernetes.io/instance={RELEASE}"

# The chart's pools, each with the scorer of its own configuration; None: it has the common one.
FIRST = {"chat": None, "code": "queue-scorer", "legal": "kv-cache-utilization-scorer"}
FOURTH = "fourth"
# Pools that the chart does not make, each with its port of the release's own Service.
SHARING = {"left": 9002, "right": 9012}
BUILT_IN, EDITED = "cost-scorer", "running-requests-size-scorer"

REQUESTS = 10
SERVED_WITHIN_S, EDITED_WITHIN_S = 2, 10
# The kubelet brings a ConfigMap into a pod's files about once a minute.
MOUNTED_WITHIN_S = 180

# `status` is None if no response came.
Answer = collections.namedtuple("Answer", "status pod request_id text")


def trial(options):
    address = with_servers()
    # It takes the requests of every host that has no route; the other trials make it again.
    kubectl("delete", "httproute/httproute-for-inferencepool", "--namespace", NAMESPACE)
    workloads = [servers(pool) for pool in [*FIRST, *SHARING, FOURTH]]
    others = [*map(sharing_pool, SHARING), *map(route, [*FIRST, *SHARING])]
    try:
        apply(*workloads)
        install(options.image, FIRST)
        apply(*others)
        for each in workloads:
            rolled_out(f"deployment/{each['metadata']['name']}", NAMESPACE)
        rolled_out(f"statefulset/{PICKER}", NAMESPACE)
        before = starts()

        print("a Service for each pool:")
        for pool, scorer in FIRST.items():
            own_picks(address, pool, scorer or BUILT_IN)
        print("one Service with two ports:")
        for pool in SHARING:
            own_picks(address, pool, BUILT_IN)
        edits(options.image, address)
        fourth(options.image, address)

        if starts() != before:
            sys.exit(f"replicas have restarted: {before}, then {starts()}")
        print("no replica has restarted")
    finally:
        kubectl("delete", "--ignore-not-found", "--filename", "-", text=listed(*workloads, *others, route(FOURTH)))
        cluster.helm("uninstall", RELEASE, "--namespace", NAMESPACE, "--ignore-not-found")


def own_picks(address, pool, scorer):
    """Checks that requests are picked for in their own pool, by its scorer, and answered by the server picked."""
    eventually(f"a response 200 from {pool}", 60, lambda: ask(address, pool).status == 200)
    servers_at = {pod["status"].get("podIP"): pod["metadata"]["name"] for pod in pods(f"app=servers-of-{pool}")}
    replica, pickers = next(iter(starts())), set()
    for _ in range(REQUESTS):
        answer = ask(address, pool)
        if answer.status != 200 or not answer.request_id:
            sys.exit(f"{pool}: {answer}")
        # A gateway keeps to the pool's servers whatever is picked, so the response alone proves nothing.
        pick = eppctl(replica, "explain", answer.request_id, "--pool", pool)["picks"][0]
        picked = servers_at.get(pick["endpoint"].rpartition(":")[0].strip("[]"))
        if (pick["pool"], picked) != (pool, answer.pod) or scorer not in pick["candidates"][0]["scores"]:
            sys.exit(f"{pool}: {answer.pod} answered, and {scorer} should have scored, but the pick was {pick}")
        pickers.add(pick["replica"])
    print(f"  {pool}: {REQUESTS} requests went to its own servers, as {len(pickers)} replica(s) picked by {scorer}")


def edits(image, address):
    """Edits a pool's configuration, breaks it, mends it, and edits the common one."""
    edited = FIRST | {"code": EDITED}
    install(image, edited)
    took = on_all("the edit of code", EDITED_WITHIN_S, lambda replica: EDITED in scorers(replica, "code"))
    print(f"an edited ConfigMap: seen in force on all replicas after {took:.1f} s")
    own_picks(address, "code", EDITED)

    install(image, FIRST | {"code": "no-such-scorer"})
    took = on_all("configuration-refused", EDITED_WITHIN_S, lambda replica: refusing(replica) == ["code"])
    on_all("the last good configuration", 0, lambda replica: EDITED in scorers(replica, "code"))
    print(f"a broken ConfigMap: seen refused on all replicas after {took:.1f} s")
    own_picks(address, "code", EDITED)
    own_picks(address, "legal", FIRST["legal"])

    install(image, edited, common=EDITED)
    on_all("the end of configuration-refused", EDITED_WITHIN_S, lambda replica: not refusing(replica))
    took = on_all("the common edit", MOUNTED_WITHIN_S, lambda replica: EDITED in scorers(replica, "chat"))
    print(f"the common configuration edited: seen in force on all replicas after {took:.0f} s")
    own_picks(address, "chat", EDITED)
    own_picks(address, "legal", FIRST["legal"])


def fourth(image, address):
    """Adds a pool and its route, and measures from the gateway's last 404 to the first 200."""
    install(image, FIRST | {"code": EDITED, FOURTH: "queue-scorer"}, common=EDITED)
    apply(route(FOURTH))
    applied = unrouted = time.monotonic()
    while (answer := ask(address, FOURTH)).status != 200:
        if applied + 60 < time.monotonic():
            sys.exit(f"not within 60 s: a response 200 from {FOURTH}; the last was {answer}")
        if answer.status == 404:
            unrouted = time.monotonic()
        time.sleep(0.02)
    served = time.monotonic()
    print(f"a fourth pool: served {served - applied:.2f} s after its route was applied, ", end="")
    print(f"at most {served - unrouted:.2f} s after the gateway had it")
    own_picks(address, FOURTH, "queue-scorer")
    if served - unrouted > SERVED_WITHIN_S:
        sys.exit(f"more than {SERVED_WITHIN_S} s")


def ask(address, pool):
    """Sends one request to the host of a pool, on a connection of its own, so that all replicas get some."""
    body = json.dumps({"model": f"model-{pool}", "prompt": f"Hello at {time.monotonic()}", "max_tokens": 10})
    headers = {"Host": f"{pool}.example", "Content-Type": "application/json"}
    connection = http.client.HTTPConnection(address, timeout=5)
    try:
        connection.request("POST", "/v1/completions", body, headers)
        response = connection.getresponse()
        pod, request_id = response.getheader("x-inference-pod"), response.getheader("x-request-id")
        return Answer(response.status, pod, request_id, response.read()[:200])
    except (OSError, http.client.HTTPException) as error:
        return Answer(None, None, None, repr(error))
    finally:
        connection.close()


def on_all(what, seconds, check):
    """Waits until `check` holds of every replica, and returns how long that took, the asking included."""
    replicas, began = starts(), time.monotonic()
    eventually(f"{what} on all replicas", seconds, lambda: all(map(check, replicas)))
    return time.monotonic() - began


def eppctl(replica, *arguments):
    return json.loads(kubectl("exec", "--namespace", NAMESPACE, replica, "--", "eppctl", *arguments, "--output=json"))


def scorers(replica, pool):
    return [scorer["name"] for scorer in eppctl(replica, "explain", "--pool", pool)["scorers"]]


def refusing(replica):
    """The pools whose configuration a replica refuses."""
    return [pool["name"] for pool in eppctl(replica, "status")["pools"] if "configuration-refused" in pool["kinds"]]


def pods(labels):
    return get("pods", "--namespace", NAMESPACE, "--selector", labels)["items"]


def starts():
    """What changes when a replica starts anew, by the name of its pod."""
    return {
        pod["metadata"]["name"]: (pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"])
        for pod in pods(LABELS)
    }


def install(image, pools, common=None):
    """Installs or updates the chart with these pools and their scorers, and the scorer of the common configuration."""
    port = {"name": "grpc-right", "port": SHARING["right"], "targetPort": "grpc", "appProtocol": "kubernetes.io/h2c"}
    values = {
        "pools": [
            {"name": pool, "matchLabels": {"app": f"servers-of-{pool}"}, "pluginsConfig": configuration(scorer)}
            for pool, scorer in pools.items()
        ],
        "router": {
            # A response 200 then means that a replica has picked.
            "inferencePool": {"failureMode": "FailClose"},
            "extraServicePorts": [port],
            "epp": {"pluginsConfig": configuration(common)},
        },
        "provider": {"name": "istio"},
    }
    command = ["upgrade", "--install", RELEASE, DEPLOY / "chart", "--namespace", NAMESPACE, "--values=-"]
    cluster.run([DEPLOY / "helm", *command, *image_settings(image)], json.dumps(values))


def configuration(scorer):
    if not scorer:
        return {}
    return {"apiVersion": "llm-d.ai/v1alpha1", "kind": "EndpointPickerConfig", "plugins": [{"type": scorer}]}


def apply(*things):
    kubectl("apply", "--filename", "-", text=listed(*things))


def listed(*things):
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": things})


def thing(version, kind, name, spec, labels=None):
    metadata = {"name": name, "namespace": NAMESPACE, "labels": labels or {}}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}


def servers(pool):
    """Two simulated servers of the pool's model."""
    labels = {"app": f"servers-of-{pool}"}
    container = {
        "name": "vllm-sim",
        "image": "ghcr.io/llm-d/llm-d-inference-sim:v0.7.1",
        "args": [f"--model=model-{pool}", "--port=8000"],
        "env": [
            {"name": name, "valueFrom": {"fieldRef": {"fieldPath": field}}}
            for name, field in [("POD_NAME", "metadata.name"), ("POD_IP", "status.podIP")]
        ],
        "readinessProbe": {"tcpSocket": {"port": 8000}, "periodSeconds": 2},
        "resources": {"requests": {"cpu": "5m"}},
    }
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": pod}
    return thing("apps/v1", "Deployment", f"servers-of-{pool}", spec)


def sharing_pool(pool):
    spec = {
        "selector": {"matchLabels": {"app": f"servers-of-{pool}"}},
        "targetPorts": [{"number": 8000}],
        "endpointPickerRef": {"name": PICKER, "port": {"number": SHARING[pool]}, "failureMode": "FailClose"},
    }
    return thing("inference.networking.k8s.io/v1", "InferencePool", pool, spec, {"convoy/picker": PICKER})


def route(pool):
    spec = {
        "parentRefs": [{"name": "gateway", "namespace": "istio-ingress"}],
        "hostnames": [f"{pool}.example"],
        "rules": [{"backendRefs": [{"group": "inference.networking.k8s.io", "kind": "InferencePool", "name": pool}]}],
    }
    return thing("gateway.networking.k8s.io/v1", "HTTPRoute", pool, spec)
