"""What the trials share: a gateway, simulated model servers, and the chart's replicas behind them."""

import http.client

import cluster
from cluster import DEPLOY, get, kubectl, rolled_out
from load import complete

NAMESPACE = "inference-model-server"
SERVERS = "deployment/inference-model-server-deployment"
RELEASE = "inference-model-server-pool"
REPLICAS = f"statefulset/{RELEASE}-epp"
LABELS = f"app.kubernetes.io/name=epp,app.kubernetes.io/instance={RELEASE}"
GATEWAY = ["gateways.gateway.networking.k8s.io/gateway", "--namespace", "istio-ingress"]


def with_servers():
    """Makes the gateway and the model servers, and returns the gateway's address."""
    kubectl("apply", "--filename", str(DEPLOY / "recipes" / "istio" / "objects.yaml"))
    rolled_out(SERVERS, NAMESPACE)
    kubectl("wait", *GATEWAY, "--for=condition=Programmed", "--timeout=180s")
    return get(*GATEWAY)["status"]["addresses"][0]["value"]


def with_replicas(image, **flags):
    """Installs three replicas beside the model servers, and returns the gateway's address once that answers."""
    address = with_servers()
    install(image, DEPLOY / "chart", **flags)
    rolled_out(REPLICAS, NAMESPACE)
    until_it_answers(address)
    return address


def install(image, chart, **flags):
    """Installs or updates a chart with an image and flags of the picker."""
    recipe = f"--values={DEPLOY}/recipes/istio/values.yaml"
    settings = image_settings(image, **flags)
    cluster.helm("upgrade", "--install", RELEASE, chart, "--namespace", NAMESPACE, recipe, *settings)


def image_settings(image, **flags):
    """The arguments of helm for an image and flags of the picker."""
    name, _, tag = image.rpartition(":")
    registry, _, repository = name.rpartition("/")
    # Little CPU is reserved, so that all fits on one node.
    values = {
        "image.registry": registry,
        "image.repository": repository,
        "image.tag": tag,
        "resources.requests.cpu": "50m",
    }
    values |= {f"flags.{name.replace('_', '-')}": value for name, value in flags.items()}
    return [f"--set=router.epp.{name}={value}" for name, value in values.items()]


def until_it_answers(address):
    """Waits until the gateway has its route and its picker, and returns the first good response."""

    def good():
        sent = complete(http.client.HTTPConnection(address, timeout=5), 0)
        return None if sent.fault else sent

    return cluster.eventually(f"a response 200 from {address}", 60, good)
