"""Finds names that lead nowhere among objects which are applied together."""


def faults(things):
    """What refers to an object that is not there, or to a port that its Service lacks."""
    named = {(thing["kind"], thing["metadata"]["name"]): thing for thing in things if "metadata" in thing}
    for thing in things:
        for kind, name, port in wanted(thing):
            found = named.get((kind, name))
            where = f"{thing['kind']} {thing.get('metadata', {}).get('name')}"
            if not found:
                yield f"{where} names the {kind} {name}, which is not there"
            elif port and port not in [each["port"] for each in found["spec"]["ports"]]:
                yield f"{where} names port {port} of the Service {name}, which it lacks"


def wanted(thing):
    """The kinds, names and ports that one object refers to."""
    kind, spec = thing["kind"], thing.get("spec", {})
    if kind == "InferencePool":
        picker = spec.get("endpointPickerRef") or spec["extensionRef"]
        port = picker.get("port", {}).get("number") or picker.get("portNumber") or 9002
        yield "Service", picker["name"], port
        if named := thing["metadata"].get("annotations", {}).get("convoy/config-map"):
            yield "ConfigMap", named.partition("/")[0], None
    elif kind == "HTTPRoute":
        for rule in spec["rules"]:
            for backend in rule["backendRefs"]:
                yield backend.get("kind", "Service"), backend["name"], backend.get("port")
    elif kind in ("InferenceObjective", "InferenceModel", "InferenceModelRewrite"):
        yield "InferencePool", spec["poolRef"]["name"], None
    elif kind == "RoleBinding":
        yield thing["roleRef"]["kind"], thing["roleRef"]["name"], None
    elif kind == "HorizontalPodAutoscaler":
        yield spec["scaleTargetRef"]["kind"], spec["scaleTargetRef"]["name"], None
    elif kind in ("StatefulSet", "Deployment"):
        if kind == "StatefulSet":
            yield "Service", spec["serviceName"], None
        pod = spec["template"]["spec"]
        if "serviceAccountName" in pod:
            yield "ServiceAccount", pod["serviceAccountName"], None
        for volume in pod.get("volumes", []):
            if "configMap" in volume:
                yield "ConfigMap", volume["configMap"]["name"], None
