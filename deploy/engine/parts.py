"""The processes of a trial: engines, and a picker with its gateway."""

import contextlib
import http.server
import itertools
import json
import os
import pathlib
import re
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

DEPLOY = pathlib.Path(__file__).resolve().parent.parent
WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))
START_S = 600


def call(port, path, body=None, headers=()):
    """The JSON that a server on this machine answers with."""
    headers = {"content-type": "application/json", **dict(headers)}
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", body and json.dumps(body).encode(), headers)
    with WITHOUT_PROXY.open(request, timeout=300) as response:
        return json.load(response)


def free_ports():
    """Ports below those of outgoing connections, which could take one before its program binds it."""
    for port in range(20000, 32768):
        with contextlib.suppress(OSError):
            socket.create_server(("127.0.0.1", port)).close()
            yield port


class Process:
    """A program that is killed, with its children, when its `with` ends."""

    def __init__(self, arguments, log, folder=None):
        self.arguments, self.log, self.folder = [str(each) for each in arguments], log, folder

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        with open(self.log, "a") as log:
            try:
                self.process = subprocess.Popen(self.arguments, cwd=self.folder, stdout=log, stderr=log, start_new_session=True)
            except OSError as error:
                sys.exit(f"cannot start {self.arguments[0]}: {error.strerror}")

    def kill(self):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def until(self, answer):
        """Waits until `answer()` is something, and returns that."""
        deadline = time.monotonic() + START_S
        while self.process.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(OSError):
                if answered := answer():
                    return answered
            time.sleep(0.2)
        sys.exit(f"{shlex.join(self.arguments)} does not serve. Its log ends:\n{self.log.read_text()[-2000:]}")

    def cpu_s(self):
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Engine(Process):
    def __init__(self, options, number):
        self.port = options.port + number
        command = options.engine.replace("{port}", str(self.port)).replace("{number}", str(number))
        super().__init__(shlex.split(command), options.folder / f"engine-{number}.log")

    def until_ready(self):
        self.model = self.until(lambda: call(self.port, "/v1/models"))["data"][0]["id"]
        # The first request takes longer than any other.
        call(self.port, "/v1/chat/completions", {"model": self.model, "messages": [{"role": "user", "content": "Hello"}], "max_tokens": 2})


@contextlib.contextmanager
def gateway(options, servers):
    """Runs the example's picker and Envoy for the two ports `servers`. Yields the ports for clients and for operators."""
    folder = pathlib.Path(tempfile.mkdtemp(dir=options.folder))
    clients, picker, health, admin = itertools.islice(free_ports(), 4)
    ports = {"8080": clients, "9002": picker, "9003": health, "8000": servers[0], "8001": servers[1]}
    for path in "example/epp.yaml", "example/endpoints.yaml", "envoy/envoy.yaml":
        text = re.sub("|".join(ports), lambda found: str(ports[found[0]]), (DEPLOY / path).read_text())
        (folder / pathlib.Path(path).name).write_text(text.replace("0.0.0.0", "127.0.0.1"))
    epp = [options.epp, "--config-file=epp.yaml", "--data-dir=data", f"--grpc-port={picker}", f"--grpc-health-port={health}"]
    epp += ["--metrics-port=0", f"--admin-listen=127.0.0.1:{admin}"]
    envoy = [options.envoy, "--config-path", "envoy.yaml", "--concurrency", 1, "--disable-hot-restart"]
    with Process(epp, folder / "epp.log", folder) as epp:
        epp.until(lambda: call(admin, "/v1/status")["ready"])
        with Process(envoy, folder / "envoy.log", folder) as envoy:
            envoy.until(lambda: call(clients, "/v1/models"))
            yield clients, admin


class FailingHandler(http.server.BaseHTTPRequestHandler):
    """No real engine: it is always idle, and answers every prompt with 500."""

    def do_GET(self):
        page = b"vllm:num_requests_running 0\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc 0\n"
        self.answer(200, page if self.path == "/metrics" else b'{"data": []}')

    def do_POST(self):
        self.answer(500, b"{}")

    def answer(self, status, body):
        self.send_response_only(status)
        self.send_header("content-length", len(body))
        self.send_header("connection", "close")
        self.end_headers()
        self.wfile.write(body)

    protocol_version = "HTTP/1.1"


@contextlib.contextmanager
def failing_server():
    """Yields the port of a server that fails everything."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), FailingHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()
