"""Conversations that grow turn by turn, and what became of each request."""

import concurrent.futures
import dataclasses
import http.client
import itertools
import pydoc_data.topics
import random
import uuid

from parts import call

ENGLISH = " ".join(text for _, text in sorted(pydoc_data.topics.topics.items()))
CHINESE = "".join(random.Random(0).choices("的一是不了人我在有他这中大来上国个到说们为子和你地出道也时年得就那要下以生会自着去之过家学对可里后小么心多天而能好都然没日于起还发成事只作当想看文无开手十用主行方又如前所本见经头面公同三已老从动两长，。", k=200_000))


@dataclasses.dataclass
class Chats:
    """Conversations with one system prompt. Lengths are in letters, that of answers in tokens."""

    count: int
    turns: int
    at_once: int
    system: int = 1000
    document: int = 1200
    question: int = 300
    answer: int = 8
    text: str = ENGLISH

    def hold(self, model, ports, admin=None, after_each=lambda turns: None, seed=None):
        """Sends requests to `ports` in turn, each for any conversation that awaits no answer. Returns the turns.

        One `seed` gives the same conversations again, and a new `cache_salt` keeps engines from finding them cached.
        """
        draws, salt = random.Random(seed or random.random()), uuid.uuid4().hex
        system = self.message(draws, "system", self.system)
        idle = []
        for _ in range(self.count):
            questions = [self.message(draws, "user", self.question) for _ in range(self.turns - 1)]
            idle.append(([system, self.message(draws, "user", self.document)], questions))
        ports, running, turns = itertools.cycle(ports), {}, []
        with concurrent.futures.ThreadPoolExecutor(self.at_once) as clients:
            while idle or running:
                while idle and len(running) < self.at_once:
                    messages, questions = idle.pop(draws.randrange(len(idle)))
                    body = {"model": model, "messages": messages, "max_tokens": self.answer, "temperature": 0, "cache_salt": salt}
                    running[clients.submit(ask, next(ports), admin, body)] = messages, questions
                ended = next(concurrent.futures.as_completed(running))
                turns.append(ended.result())
                after_each(turns)
                messages, questions = running.pop(ended)
                if questions:
                    answer = {"role": "assistant", "content": turns[-1].answer}
                    idle.append(([*messages, answer, questions[0]], questions[1:]))
        return turns

    def message(self, draws, role, letters):
        start = draws.randrange(len(self.text) - letters)
        return {"role": role, "content": self.text[start : start + letters]}


@dataclasses.dataclass
class Turn:
    """One request. `found` and `believed` are the shares of its prompt that were cached, by the engine and by the picker."""

    failed: bool = False
    answer: str = ""
    found: float = 0
    believed: float = 0
    picked: int = 0


def ask(port, admin, body):
    turn, request_id = Turn(), str(uuid.uuid4())
    try:
        response = call(port, "/v1/chat/completions", body, {"x-request-id": request_id})
        usage = response["usage"]
        turn.answer = response["choices"][0]["message"]["content"] or ""
        turn.found = (usage.get("prompt_tokens_details") or {}).get("cached_tokens", 0) / usage["prompt_tokens"]
    except (OSError, http.client.HTTPException):
        turn.failed = True
    if admin:
        pick = call(admin, f"/v1/picks/{request_id}")["picks"][0]
        picked = next(each for each in pick["candidates"] if each["endpoint"] == pick["endpoint"])
        turn.believed = picked["matched_blocks"] / max(1, pick["prompt_blocks"])
        turn.picked = int(pick["endpoint"].rpartition(":")[2])
    return turn
