// The dashboard: polls the admin port and renders its responses. Client input (models, request ids) is
// inserted as text, never as markup.
"use strict";

const REFRESH_INTERVAL_MS = 2000;
const PICKS_SHOWN = 25;
// Peers report their Raft log index twice a second, so under load it always lags a little. Same as in findings.rs.
const LAG_MAX = 100;
const TENANTS_SHOWN = 20;
/** More endpoints than this are drawn as a map, and listed only on request. */
const ENDPOINTS_SHOWN = 12;

/** The pool that the URL selects, as in `/?pool=NAME`. */
const POOL = new URLSearchParams(location.search).get("pool");

const $ = (id) => document.getElementById(id);

/** Makes an element: `make("td.number", "5")`. */
function make(kind, ...children) {
  const [tag, ...classes] = kind.split(".");
  const element = document.createElement(tag);
  element.className = classes.join(" ");
  element.append(...children.filter((child) => child !== null));
  return element;
}

function link(address, text) {
  const element = make("a", text);
  element.href = address;
  return element;
}

/** Adds the `pool` parameter to `path`, if there is a pool. */
const withPool = (pool, path) => (pool ? `${path}${path.includes("?") ? "&" : "?"}pool=${encodeURIComponent(pool)}` : path);

const orDash = (value) => (value === null || value === undefined ? "–" : String(value));
const percent = (share) => (share === null ? "–" : `${Math.round(share * 100)}%`);

function duration(ms) {
  if (ms === null) return "–";
  if (ms < 1000) return `${ms} ms`;
  if (ms < 100e3) return `${Math.floor(ms / 1000)} s`;
  if (ms < 6e6) return `${Math.floor(ms / 60e3)} min`;
  return ms < 1728e5 ? `${Math.floor(ms / 36e5)} h` : `${Math.floor(ms / 864e5)} d`;
}

const count = (number) =>
  number.toLocaleString("en", { notation: "compact", maximumFractionDigits: number < 1e6 ? 0 : 1 });

function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB"];
  while (bytes >= 1024 && units.length > 1) {
    bytes /= 1024;
    units.shift();
  }
  return `${bytes < 10 && units[0] !== "B" ? bytes.toFixed(1) : Math.round(bytes)} ${units[0]}`;
}

/** A stacked bar. Each part is `[share, colour]`. */
function bar(parts) {
  const filled = parts.map(([share, colour]) => {
    const part = make(`i.c${colour}`);
    part.style.width = `${Math.max(0, Math.min(1, share)) * 100}%`;
    return part;
  });
  return make("div.bar", ...filled);
}

const gauge = (share, colour = 0) =>
  share === null ? "–" : make("span.gauge", bar([[share, colour]]), make("span", percent(share)));

/** A working set over its capacity, in the warning colour once it no longer fits. */
const workingSetGauge = (share) => gauge(share, share > 1 ? 2 : 0);

/** Fills a table. A column is `[title, class, row => cell]`. On a narrow page each cell shows its title. */
function fill(table, columns, rows, isOff = () => false) {
  const heading = make("tr", ...columns.map(([title, kind]) => make(`th${kind}`, title)));
  const lines = rows.map((row) => {
    const cells = columns.map(([title, kind, cell]) => {
      const element = make(`td${kind}`, cell(row));
      element.dataset.title = title;
      return element;
    });
    const line = make("tr", ...cells);
    line.classList.toggle("off", isOff(row));
    return line;
  });
  table.replaceChildren(heading, ...lines);
}

function showStatus(s) {
  for (const endpoint of s.endpoints) names.set(endpoint.address, endpoint.name);
  document.title = `${s.replica} – Convoy`;
  const where = POOL ? [link("./", "All pools"), ` / ${POOL}`] : [s.pools ? "All pools" : s.pool || "Convoy"];
  $("where").replaceChildren(...where, make("span", `seen by ${s.replica}`));
  const [text, severity] = verdict(s);
  $("verdict").textContent = text;
  $("verdict").className = severity;
  $("summary").textContent =
    `Up ${duration(s.uptime_s * 1000)}, version ${s.version}. The prefix index has ${count(s.index.blocks)} distinct ` +
    `blocks, cached ${count(s.index.memberships)} times over all servers, in ${size(s.index.bytes)}.`;
  $("summary").append(...s.blind_spots.map((what) => ` Not observed: ${what}.`));
  const problem = ({ what, effect, next, consequences }) => {
    const also = consequences.map((what) => make("p", `Also: ${withNames(what)}`));
    return make("li", withNames(what), make("p", `For requests: ${effect}. Next: `, make("code", next)), ...also);
  };
  $("attention").replaceChildren(...s.problems.map(problem), ...peerFindings(s).map((what) => make("li", withNames(what))));
  $("attention").hidden = !$("attention").hasChildNodes();
  showReplicas(s);
  document.body.classList.toggle("all", Boolean(s.pools));
  if (s.pools) {
    showPools(s.pools);
    showLimits(s.bounds);
  } else {
    showEndpoints(s.endpoints, s.traffic);
    showWorkingSet(s.working_set);
  }
}

/** Lists the pools, those with findings first. */
function showPools(pools) {
  const serving = pools.filter((pool) => pool.endpoints_ready > 0).length;
  $("pools-count").textContent = `${serving} of ${pools.length} have ready endpoints`;
  const columns = [
    ["name", "", (pool) => make("span", link(withPool(pool.name, "./"), pool.name), make("span.mono", pool.service))],
    ["ready", ".number", (pool) => `${pool.endpoints_ready} of ${pool.endpoints}`],
    ["working set", "", (pool) => workingSetGauge(pool.working_set.fill)],
    ["waiting", ".number", (pool) => count(pool.waiting)],
    ["held", ".number", (pool) => count(pool.working_set.held.requests)],
    ["requests in 20 s", ".number", ({ traffic }) => count(traffic.requests)],
    ["errors", ".number", ({ traffic }) => count(traffic.errors)],
    ["TTFT", ".number", ({ traffic }) => duration(traffic.first_token_ms)],
    ["cached", ".number", ({ traffic }) => percent(traffic.cached)],
    ["findings", "", ({ kinds }) => (kinds.length ? make("b.bad", [...new Set(kinds)].join(", ")) : "–")],
  ];
  const hasFindings = (pool) => pool.kinds.length > 0;
  const ordered = [...pools].sort((a, b) => hasFindings(b) - hasFindings(a));
  fill($("pools"), columns, ordered, (pool) => pool.endpoints_ready === 0);
}

function showLimits(limits) {
  const amount = ({ name }, value) => (value === null ? "–" : name.endsWith("bytes") ? size(value) : count(value));
  const share = ({ used, max }) => (max ? used / max : null);
  const columns = [
    ["resource", "", ({ name }) => name.replace(/ bytes$/, "")],
    ["full", "", (limit) => gauge(share(limit), share(limit) > 0.9 ? 2 : 0)],
    ["used", ".number", (limit) => amount(limit, limit.used)],
    ["limit", ".number", (limit) => amount(limit, limit.max)],
    ["flag", "", ({ flag }) => orDash(flag)],
  ];
  fill($("bounds"), columns, limits);
}

/** The findings that only other replicas report. */
function peerFindings(s) {
  const isOwn = (what, kind) => s.problems.some((own) => own.kind === kind || [own.what, ...own.consequences].includes(what));
  // Replicas report on all their pools, whichever was asked for.
  const isShown = (what) => !POOL || (/^pool (\S+): /.exec(what)?.[1] ?? POOL) === POOL;
  return s.members.flatMap(({ replica, attention, kinds }) =>
    attention.filter((what, at) => isShown(what) && !isOwn(what, kinds[at])).map((what) => `${replica} says: ${what}`),
  );
}

/** The status in a few words, and its severity. */
function verdict(s) {
  if (!s.ready) return ["Not ready", "bad"];
  if (!s.endpoints.some((endpoint) => endpoint.ready)) return ["Requests are rejected", "bad"];
  const things = s.attention.length + peerFindings(s).length;
  if (things === 0) return ["No problem found", "good"];
  return [things === 1 ? "One thing to look at" : `${things} things to look at`, "warn"];
}

function showReplicas(s) {
  const role = (replica) => {
    if (replica.name === s.leader) return s.role === "alone" ? "alone" : "leader";
    return replica.voter ? "follower" : "learner";
  };
  const lag = (replica) => {
    const last = replica.name === s.replica ? s.applied : replica.last;
    if (!replica.alive) return "does not respond";
    if (last === null) return "Raft log index unknown";
    const behind = Math.max(0, s.committed - last);
    return behind <= LAG_MAX ? "up to date" : `${count(behind)} entries behind`;
  };
  const cards = s.replicas.map((replica) => {
    const name = make("p", make("b", replica.name), ` ${role(replica)}`);
    const digest = replica.digest ? make("span.mono", replica.digest.slice(0, 8)) : null;
    const card = make("div.replica", name, make("p.quiet", lag(replica), digest ? ", index " : "", digest));
    card.title = [replica.address, replica.digest].filter(Boolean).join("\n");
    card.classList.toggle("off", !replica.alive);
    return card;
  });
  $("replicas").replaceChildren(...cards);
  const digests = s.replicas.map((replica) => replica.digest).filter(Boolean);
  const differ = new Set(digests).size > 1;
  $("agreement").classList.toggle("bad", differ);
  $("agreement").textContent =
    digests.length < 2 ? "" : differ ? "hold different indexes" : `hold the same index as of entry ${s.compared.toLocaleString("en")}`;
}

let showsAll = false;

function showEndpoints(endpoints, pool) {
  const busy = ({ waiting, running, in_flight, problem, set_aside }) =>
    (problem || set_aside ? 1e9 : 0) + 1000 * (waiting ?? 0) + Math.max(running ?? 0, in_flight);
  const many = endpoints.length > ENDPOINTS_SHOWN;
  const shown = many && !showsAll ? [...endpoints].sort((a, b) => busy(b) - busy(a)).slice(0, ENDPOINTS_SHOWN) : endpoints;
  const ready = endpoints.filter((endpoint) => endpoint.ready && !endpoint.set_aside).length;
  $("endpoints-count").textContent = `${ready} of ${endpoints.length} take requests`;
  $("more").hidden = !many;
  $("more").textContent = showsAll ? "Show the busiest" : `Show all ${endpoints.length}`;
  $("map").hidden = !many;
  $("map").replaceChildren(...(many ? endpoints.map(tile) : []));
  const ejection = ({ set_aside }) => (set_aside ? make("b", ` ${set_aside}`) : null);
  const name = (endpoint) => make("span", endpoint.name, make("span.mono", endpoint.address), ejection(endpoint));
  const columns = [
    [many && !showsAll ? "the busiest" : "name", "", name],
    ["KV cache", "", (endpoint) => gauge(endpoint.kv_used, endpoint.kv_used > 0.9 ? 2 : 0)],
    ["working set", "", ({ working_set_tokens: tokens, capacity_tokens: capacity }) => workingSetGauge(capacity && tokens / capacity)],
    ["running", ".number", (endpoint) => orDash(endpoint.running)],
    ["waiting", ".number", (endpoint) => orDash(endpoint.waiting)],
    ["in flight", ".number", (endpoint) => String(endpoint.in_flight)],
    ["load age", ".number", (endpoint) => duration(endpoint.age_ms)],
    ["scraped by", "", (endpoint) => orDash(endpoint.owner)],
  ];
  fill($("endpoints"), columns, shown, (endpoint) => !endpoint.ready || endpoint.set_aside);
  const trafficColumns = [
    ["last 20 seconds", "", ({ name, problem }) => make("span", name, problem ? make("b.bad", ` ${problem}`) : null)],
    ["requests", ".number", ({ traffic }) => count(traffic.requests)],
    ["errors", ".number", ({ traffic }) => count(traffic.errors)],
    ["bypassed", ".number", ({ traffic }) => count(traffic.bypassed)],
    ["TTFT", ".number", ({ traffic }) => duration(traffic.first_token_ms)],
    ["tokens/s", ".number", ({ traffic }) => orDash(traffic.tokens_per_s?.toFixed(0))],
    ["cached", ".number", ({ traffic }) => percent(traffic.cached)],
  ];
  fill($("traffic"), trafficColumns, [{ name: "the pool", traffic: pool }, ...shown]);
}

/** An endpoint's tile on the map: darker as its KV cache fills, and in another colour if it has a queue. */
function tile({ name, ready, kv_used, running, waiting }) {
  const tile = make("i");
  const isKnown = ready && kv_used !== null;
  tile.classList.toggle("off", !isKnown);
  tile.classList.toggle("queue", isKnown && waiting > 0);
  tile.style.setProperty("--full", percent(kv_used ?? 0));
  tile.title = ready ? `${name}: ${percent(kv_used)} full, ${orDash(running)} running, ${orDash(waiting)} waiting` : `${name}: not ready`;
  return tile;
}

/** Shows how well the pool's conversations fit its KV caches, and the requests that are held on all replicas. */
function showWorkingSet(workingSet) {
  const state = ({ thrashing, limiting }) =>
    [thrashing && "thrashing", limiting && "holding what does not fit"].filter(Boolean).join(", ");
  $("working-set-state").textContent = state(workingSet);
  const columns = [
    ["of capacity", "", ({ fill }) => workingSetGauge(fill)],
    ["demand", ".number", ({ demand_ratio }) => percent(demand_ratio)],
    ["prefill backlog", ".number", ({ prefill_backlog_s }) => duration(Math.round(prefill_backlog_s * 1000))],
    ["held requests", ".number", ({ held }) => count(held.requests)],
    ["longest wait", ".number", ({ held }) => duration(held.oldest_ms)],
  ];
  fill($("working-set"), columns, [workingSet]);
}

/** Shows the tenants with queued requests, over all replicas. Hidden without flow control. */
function showQueue(queue, priorities) {
  $("waiting").hidden = !queue?.enabled;
  if (!queue?.enabled) return;
  const waiting = queue.tenants.filter((tenant) => tenant.all.requests > 0);
  const requests = priorities.reduce((sum, priority) => sum + priority.requests, 0);
  $("waiting-count").textContent = `${count(requests)}, the pool is ${percent(queue.saturation)} full`;
  const columns = [
    ["tenant", "", (tenant) => tenant.tenant],
    ["priority", ".number", (tenant) => String(tenant.priority)],
    ["waiting", ".number", (tenant) => count(tenant.all.requests)],
    ["oldest", ".number", (tenant) => duration(tenant.all.oldest_ms)],
    ["recently dispatched", ".number", (tenant) => count(tenant.all.released)],
  ];
  fill($("tenants"), columns, waiting.slice(0, TENANTS_SHOWN));
  $("tenants").hidden = waiting.length === 0;
}

/** Names of endpoints by address. */
const names = new Map();
const withNames = (text) => text.replace(/[^ ,]+:\d+/g, (address) => names.get(address) ?? address);
const short = (scorer) => scorer.replace(/-scorer$/, "");

/** The rows of picks by number and request id, each with the time of its pick. */
const rows = new Map();

function showPicks({ picks, scorers }) {
  const now = Date.now();
  const keys = new Set();
  for (const pick of picks) {
    const key = `${pick.number} ${pick.request_id}`;
    keys.add(key);
    if (!rows.has(key)) rows.set(key, { details: row(pick, scorers), at: now - pick.age_ms });
  }
  for (const [key, { details, at }] of rows) {
    // An opened row stays, however many come after it.
    if (!keys.has(key) && !details.open) rows.delete(key);
    details.querySelector("summary span").textContent = now - at < 1000 ? "now" : duration(now - at);
  }
  const newest = [...rows.values()].sort((a, b) => b.at - a.at).map(({ details }) => details);
  $("picks").replaceChildren(...(newest.length ? newest : [make("p.quiet", "Nothing was picked yet.")]));
}

function row(pick, scorers) {
  const cacheHit = pick.prompt_blocks ? (pick.candidates[0]?.matched_blocks ?? 0) / pick.prompt_blocks : null;
  const line = make(
    "summary.pick",
    make("span.quiet"),
    make("span.mono.quiet.id", pick.request_id.slice(0, 8)),
    make(pick.endpoint ? "span.to" : "span.bad.to", pick.endpoint ? withNames(pick.endpoint) : "rejected"),
    gauge(pick.endpoint ? cacheHit : null),
    make("span.quiet.why", pick.refusal ?? short(withNames(pick.why))),
  );
  const details = make("details", line);
  const add = () => details.append(reasons(pick, scorers));
  details.addEventListener("toggle", add, { once: true });
  return details;
}

function reasons(pick, scorers) {
  const total = scorers.reduce((sum, scorer) => sum + Math.abs(scorer.weight), 0) || 1;
  const parts = (candidate) =>
    scorers.map((scorer, at) => [(candidate.scores[scorer.name] * scorer.weight) / total, at % 6]);
  const columns = [
    ["candidate", "", (candidate) => withNames(candidate.endpoint)],
    ["score", "", (candidate) => bar(parts(candidate))],
    ["", ".number", (candidate) => candidate.score.toFixed(2)],
    ["cached blocks", ".number", (candidate) => String(candidate.matched_blocks)],
    ["running", ".number", (candidate) => orDash(candidate.running)],
    ["waiting", ".number", (candidate) => orDash(candidate.waiting)],
    ["KV cache", ".number", (candidate) => percent(candidate.kv_used)],
    ["working set", ".number", (candidate) => percent(candidate.working_set ?? null)],
    ["in flight", ".number", (candidate) => String(candidate.in_flight)],
  ];
  const table = make("table");
  fill(table, columns, pick.candidates);
  const others = pick.candidates_total - pick.candidates.length;
  const about =
    `${pick.model || "No model"}${pick.pool ? ` in the pool ${pick.pool}` : ""}, ` +
    `${pick.prompt_blocks} blocks of ${pick.block_tokens} tokens, decided by ${pick.replica} in ${pick.took_us} µs` +
    (pick.held ? `; held for ${duration(pick.held.waited_ms)} behind ${pick.held.behind} others` : "") +
    (others > 0 && pick.candidates.length ? `; ${others} more scored less` : "") +
    (pick.set_aside ? `; ${pick.set_aside} skipped as failing, asleep or in slow start` : "") +
    (pick.not_admitted ? `; admission left out ${pick.not_admitted}` : "") +
    (pick.filtered_out ? `; filters left out ${pick.filtered_out}` : "") +
    (pick.unread ? `; the prompt was not used (${pick.unread})` : "");
  const legend = scorers.map(({ name, weight }, at) => make("span", make(`i.c${at % 6}`), `${short(name)} ×${weight}`));
  const id = make("p.mono.quiet", pick.request_id);
  const scores = pick.candidates.length ? [make("div.legend", ...legend), make("div.scroll", table)] : [];
  if (pick.prefill) {
    const stage = make("table");
    fill(stage, columns.filter(([title]) => title !== "score"), pick.prefill.candidates);
    scores.push(make("p.quiet", `Prefill: ${withNames(pick.prefill.why)}`), make("div.scroll", stage));
  }
  return make("div", id, make("p.quiet", about), ...scores);
}

const SVG = "http://www.w3.org/2000/svg";

function draw(tag, attributes) {
  const element = document.createElementNS(SVG, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}

/** Draws curves over the last minutes; each is `[point => value, colour]`. `describe` gives a point's caption. */
function chart(figure, points, curves, top, describe) {
  const oldest = Math.max(points[0]?.age_ms ?? 0, 60e3);
  const x = (point) => 300 - (point.age_ms / oldest) * 300;
  const y = (value) => 60 - (value / top) * 56;
  const svg = draw("svg", { viewBox: "0 0 300 64", preserveAspectRatio: "none", role: "img" });
  svg.append(draw("line", { x1: 0, x2: 300, y1: 60, y2: 60, class: "floor" }));
  for (const [of, colour] of curves) {
    const runs = [[]];
    for (const point of points) {
      const value = of(point);
      if (value === null) runs.push([]);
      else runs.at(-1).push(`${x(point).toFixed(1)} ${y(value).toFixed(1)}`);
    }
    for (const run of runs.filter((run) => run.length > 0)) {
      const [first, last] = [run[0].split(" ")[0], run.at(-1).split(" ")[0]];
      if (colour === 0) svg.append(draw("path", { d: `M${first} 60L${run.join("L")}L${last} 60z`, class: "a0" }));
      const line = run.length > 1 ? run.join("L") : `${run[0]}h1`;
      svg.append(draw("path", { d: `M${line}`, class: `curve l${colour}` }));
    }
  }
  const latest = points.at(-1);
  const value = make("div.value");
  const showCaption = (point) => {
    const [main, more] = point ? describe(point) : ["–", ""];
    value.replaceChildren(main, make("small", point && point !== latest ? `${more} ${duration(point.age_ms)} ago` : more));
  };
  showCaption(latest);
  const cursor = draw("line", { y1: 0, y2: 60, class: "cursor", visibility: "hidden" });
  svg.append(cursor);
  svg.addEventListener("pointermove", (event) => {
    const { left, width } = svg.getBoundingClientRect();
    const at = ((event.clientX - left) / width) * 300;
    const nearest = points.reduce((best, m) => (Math.abs(x(m) - at) < Math.abs(x(best) - at) ? m : best), latest);
    if (!nearest) return;
    for (const end of ["x1", "x2"]) cursor.setAttribute(end, x(nearest));
    cursor.setAttribute("visibility", "visible");
    showCaption(nearest);
  });
  svg.addEventListener("pointerleave", () => {
    cursor.setAttribute("visibility", "hidden");
    showCaption(latest);
  });
  const axis = make("div.span", make("span", `${duration(oldest)} ago`), make("span", "now"));
  figure.replaceChildren(figure.querySelector("figcaption"), value, svg, axis);
}

function showHistory(points) {
  const rate = (point) => point.picks / 5;
  const most = (of) => Math.max(...points.map((point) => of(point) ?? 0), 1e-3);
  const ms = (value) => (value === null ? "–" : `${value < 10 ? value.toFixed(2) : Math.round(value)} ms`);
  chart($("rate"), points, [[rate, 0]], most(rate) * 1.1, (m) => [rate(m).toFixed(rate(m) < 10 ? 1 : 0), "a second"]);
  chart($("matched"), points, [[(m) => m.matched, 0]], 1, (m) => [percent(m.matched), "of the prompt, on average"]);
  const [p50, p99] = [(m) => m.pick_ms_p50, (m) => m.pick_ms_p99];
  const describe = (m) => [ms(p50(m)), `median, p99 ${ms(p99(m))}`];
  chart($("latency"), points, [[p99, 2], [p50, 0]], most(p99) * 1.1, describe);
}

async function getJson(path) {
  const response = await fetch(withPool(POOL, path), { cache: "no-store" });
  if (!response.ok) throw new Error(`${path}: ${response.status}`);
  return response.json();
}

/** Explains the picks for the request id in the URL, as in `/#REQUEST_ID`. */
async function showSearchResult() {
  const wanted = decodeURIComponent(location.hash.slice(1));
  $("asked").value = wanted;
  $("found").hidden = !wanted;
  $("found").replaceChildren(make("p.quiet", "Loading…"));
  if (!wanted) return;
  const asked = location.hash;
  const found = await picksOf(wanted).catch((error) => [make("p.bad", `${wanted}: ${error.message}`)]);
  // Ignore a response that arrives after the next search.
  if (location.hash === asked) $("found").replaceChildren(...found);
}

/** The expanded rows of a request's picks. They are rendered once, so they show the time of day instead of an age. */
async function picksOf(requestId) {
  const response = await fetch(withPool(POOL, `v1/picks/${encodeURIComponent(requestId)}`));
  const report = await response.json();
  if (!response.ok) throw new Error(report.error);
  return report.picks.map((pick) => {
    const details = row(pick, report.scorers);
    const at = new Date(Date.now() - pick.age_ms);
    const time = details.querySelector("summary span");
    time.textContent = at.toLocaleTimeString("en", { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
    time.title = at.toLocaleString();
    details.open = true;
    return details;
  });
}

async function refresh() {
  if (!document.hidden) {
    try {
      const status = await getJson("v1/status");
      showStatus(status);
      if (!status.pools) {
        const [picks, history] = await Promise.all([`v1/picks?limit=${PICKS_SHOWN}`, "v1/history"].map(getJson));
        showQueue(status.queue ? await getJson("v1/queue") : null, status.queue?.priorities);
        showPicks(picks);
        showHistory(history);
      }
    } catch (error) {
      $("verdict").textContent = "No response";
      $("verdict").className = "bad";
      $("summary").textContent = `The data below may be outdated. ${error.message}`;
    }
  }
  setTimeout(refresh, REFRESH_INTERVAL_MS);
}

$("find").addEventListener("submit", (event) => {
  event.preventDefault();
  location.hash = encodeURIComponent($("asked").value.trim());
});
$("more").addEventListener("click", () => {
  showsAll = !showsAll;
  getJson("v1/status").then(showStatus, () => {});
});
addEventListener("hashchange", showSearchResult);
refresh().then(showSearchResult);
