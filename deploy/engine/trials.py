"""What is measured. Each measurement has a picker of its own, which has learned nothing, and prompts that no engine has seen."""

import random
import sys
import time
from statistics import mean

from chats import CHINESE, Chats
from parts import call, failing_server, gateway

ONE_SYSTEM_PROMPT = Chats(count=16, turns=5, at_once=6)
OWN_DOCUMENTS = Chats(count=12, turns=5, at_once=6, system=100, document=7000)


def speed(options, engines):
    """the time for all requests, against round robin"""
    model, ports = engines[0].model, [engine.port for engine in engines]
    for name, chats in ("16 chats with one system prompt", ONE_SYSTEM_PROMPT), ("12 chats with 7 KB documents", OWN_DOCUMENTS):
        ratios = []
        for number in range(options.rounds):
            seed = random.random()
            with gateway(options, ports) as (port, admin):
                # Both get the same chats, and take turns to be first.
                ways = {"picked": [port], "robin": ports}
                order = sorted(ways, reverse=number % 2 == 1)
                took = {way: timed(chats, model, ways[way], seed=seed) for way in order}
                picks = call(admin, f"/v1/picks?limit={chats.count * chats.turns}")["picks"]
            (picked_s, picked), (robin_s, robin) = took["picked"], took["robin"]
            ratios.append(picked_s / robin_s)
            shares = " and ".join(str(sum(pick["endpoint"].endswith(f":{port}") for pick in picks)) for port in ports)
            print(f"  {picked_s:.1f} s, {found(picked):.0%} cached, {shares} requests; round robin {robin_s:.1f} s, {found(robin):.0%}", flush=True)
        print(f"{name}: {mean(ratios):.2f} of round robin's time", flush=True)


def beliefs(options, engines):
    """what the picker believes cached, against what engines find"""
    kinds = {
        "English": Chats(count=13, turns=8, at_once=3),
        "English, more than caches hold": Chats(count=24, turns=6, at_once=3, document=2400),
        "Chinese, more than caches hold": Chats(count=24, turns=6, at_once=3, system=150, document=400, question=50, text=CHINESE),
    }
    for name, chats in kinds.items():
        with gateway(options, [engine.port for engine in engines]) as (port, admin):
            _, turns = timed(chats, engines[0].model, [port], admin)
        print_beliefs(name, turns)


def answers(options, engines):
    """the same after long answers; it needs a model that writes sense, whose text has the same tokens when it is read again"""
    chats = Chats(count=4, turns=3, at_once=4, system=100, document=400, question=100, answer=120)
    with gateway(options, [engine.port for engine in engines]) as (port, admin):
        _, turns = timed(chats, engines[0].model, [port], admin)
    print_beliefs("answers of 120 tokens", turns)


def killed(options, engines):
    """an engine is killed under chats, and starts again"""
    chats, victim, killed_at, back_at = Chats(count=18, turns=10, at_once=3), engines[1], 70, 100

    def after_each(turns):
        if len(turns) == killed_at:
            victim.kill()
        if len(turns) == back_at:
            victim.start()
            victim.until_ready()

    with gateway(options, [engine.port for engine in engines]) as (port, admin):
        turns = chats.hold(victim.model, [port], admin, after_each)
    for name, part in ("while it was dead", turns[killed_at:back_at]), ("after it was back", turns[back_at:]):
        picks, failures = sum(turn.picked == victim.port for turn in part), sum(turn.failed for turn in part)
        print(f"{name}: picked for {picks} of {len(part)} requests, {failures} failed")
    print_beliefs("after the restart", turns[back_at:])


def failing(options, engines):
    """a server that answers everything with 500, beside one engine"""
    with failing_server() as broken, gateway(options, [engines[0].port, broken]) as (port, admin):
        began = time.monotonic()
        turns = ONE_SYSTEM_PROMPT.hold(engines[0].model, [port], admin)
    print(f"picked for {sum(turn.picked == broken for turn in turns)} of {len(turns)} requests in {time.monotonic() - began:.0f} s")


def pages(options, engines):
    """what reading its metrics page costs an idle engine's API process"""

    def cores(seconds=20):
        before = engines[0].cpu_s()
        time.sleep(seconds)
        return (engines[0].cpu_s() - before) / seconds

    unread = cores()
    with gateway(options, [engine.port for engine in engines]):
        print(f"{cores() - unread:.1%} of a core")


TRIALS = {trial.__name__: trial for trial in (speed, beliefs, answers, killed, failing, pages)}


def timed(chats, *where, seed=None):
    began = time.monotonic()
    turns = chats.hold(*where, seed=seed)
    if failures := sum(turn.failed for turn in turns):
        sys.exit(f"{failures} of {len(turns)} requests failed; engines have to take prompts of 4,096 tokens")
    return time.monotonic() - began, turns


def found(turns):
    return mean(turn.found for turn in turns)


def print_beliefs(name, turns):
    believed, error = mean(turn.believed for turn in turns), mean(abs(turn.believed - turn.found) for turn in turns)
    print(f"{name}: believed {believed:.2f}, found {found(turns):.2f}, mean absolute error {error:.3f}", flush=True)
