"""Fetches what the checks need from package registries, once, into target/deploy."""

import fnmatch
import functools
import json
import pathlib
import subprocess
import sys
import tarfile
import zipfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
HOME = ROOT / "target" / "deploy"

# Kubernetes' own schemas, every version's, with what reads them, and a reader of Prometheus' queries.
PYTHON = ["kubernetes-validate==1.37.0", "promql-parser==0.11.0"]

# Where the definitions of custom resources are published: modules of Go, and the files in them.
ROUTER = "github.com/llm-d/llm-d-router@v1.0.0"
GO = {
    "sigs.k8s.io/gateway-api@v1.4.1": "config/crd/standard/*.yaml",
    "sigs.k8s.io/gateway-api-inference-extension@v1.5.0": "config/crd/bases/*.yaml",
    # The last versions that have InferencePool of v1alpha2, and InferenceModel.
    "sigs.k8s.io/gateway-api-inference-extension@v1.2.0": "config/crd/bases/*x-k8s.io_inferencepools.yaml",
    "sigs.k8s.io/gateway-api-inference-extension@v0.5.1": "config/crd/bases/*models.yaml",
    ROUTER: "config/crd/bases/*.yaml",
    "istio.io/api@v1.32.0": "kubernetes/customresourcedefinitions.gen.yaml",
    "github.com/cert-manager/cert-manager@v1.21.3": "deploy/crds/cert-manager.io_*.yaml",
    "github.com/kedacore/keda/v2@v2.17.2": "config/crd/bases/keda.sh_scaledobjects.yaml",
}

# Those that are published as declarations of TypeScript alone.
NPM = ["@kubernetes-models/gke@4.6.2", "@kubernetes-models/prometheus-operator@6.0.0"]


def run(command, **options):
    """The output of a command; ends the check with what the command said if it fails."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, **options)
    except FileNotFoundError:
        sys.exit(f"{command[0]} is missing; the check needs Python with pip, Go and npm")
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))}:\n{done.stdout}{done.stderr}")
    return done.stdout


def install_python():
    """Puts the Python packages within reach of `import`."""
    place = HOME / ("python-" + "-".join(PYTHON).replace("=", ""))
    if not place.exists():
        new = place.with_suffix(".new")
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-warn-script-location"]
        run([*pip, "--upgrade", "--target", new, *PYTHON])
        new.rename(place)
    sys.path.insert(0, str(place))


@functools.cache
def modules():
    """The archives of Go modules, by name and version."""
    # It fails for a module that needs a newer Go, but has fetched its archive by then.
    done = subprocess.run(["go", "mod", "download", "-json", *GO], cwd="/", capture_output=True, text=True)
    text, found = done.stdout.strip(), {}
    while text:
        module, end = json.JSONDecoder().raw_decode(text)
        text = text[end:].strip()
        if "Zip" not in module:
            sys.exit(f"{module['Path']}: {module.get('Error')}")
        found[f"{module['Path']}@{module['Version']}"] = zipfile.ZipFile(module["Zip"])
    return found or sys.exit(f"go mod download: {done.stderr}")


def texts(module, pattern):
    """The files of a Go module that fit a pattern."""
    archive = modules()[module]
    names = sorted(fnmatch.filter(archive.namelist(), f"{module}/{pattern}"))
    assert names, f"{module} has no {pattern}"
    return [archive.read(name).decode() for name in names]


def definitions():
    """The texts with definitions of custom resources."""
    return [text for module, pattern in GO.items() for text in texts(module, pattern)]


def declarations():
    """The folders with declarations of TypeScript."""
    places = []
    for package in NPM:
        place = HOME / package.strip("@").replace("/", "-")
        if not place.exists():
            HOME.mkdir(parents=True, exist_ok=True)
            packed = HOME / run(["npm", "pack", "--silent", package], cwd=HOME).strip()
            new = place.with_name(place.name + ".new")
            with tarfile.open(packed) as archive:
                archive.extractall(new, [file for file in archive if file.name.endswith(".d.ts")])
            new.rename(place)
            packed.unlink()
        places.append(place / "package")
    return places
