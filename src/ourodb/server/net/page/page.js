// The page of a node: asks it every two seconds how the ring is, and shows that.
//
// Names and texts come from users. They become text nodes (append, textContent), never markup.

const LIVE_MS = 2_000;
const SLOW_MS = 15_000; // Ranges, sizes of tables, and the last hour.
const HELD_SHOWN = 3;
const BLOCKERS_SHOWN = 3;
const DEPTH_SHOWN = 3; // Longer chains of waits aren't indented further.
const COLOURS = 8; // More nodes than that have none of their own.

const $ = (id) => document.getElementById(id);
const numbers = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const percent = new Intl.NumberFormat("en", { style: "percent", maximumFractionDigits: 1 });

let latest = null; // The last answer.
let ranges = []; // Of the keyspace that the ring shows.
let led = new Map(); // What the copies of ranges with leaders say, by number.
let keyspaces = [];
let found = null; // Where the key is that was asked for last.
let chosen = null; // A node's number.
let answeredAt = 0;
let slowAt = 0; // When what changes seldom is to be asked for again.
let timer = 0;
let sessionsAt = 0; // When to ask for PostgreSQL's sessions again.
let rangeKeys = null; // The bounds of PostgreSQL's ranges as values, by number, if the reader may see them.
let isSuperuser = false; // The node has granted a request for those.

// --- asking

async function ask(asked, path = "/overview") {
  const reply = await fetch(path, {
    method: asked ? "POST" : "GET",
    headers: { "Content-Type": "application/json" },
    body: asked && JSON.stringify(asked),
    signal: AbortSignal.timeout(20_000),
  });
  const answer = await reply.json().catch(() => ({}));
  if (!reply.ok) throw Object.assign(new Error(answer.error ?? `the node answers ${reply.status}`), { status: reply.status });
  return answer;
}

async function look() {
  clearTimeout(timer);
  if (document.hidden) return; // Looks again once somebody does.
  const isSlow = performance.now() >= slowAt;
  const keyspace = $("keyspace").value;
  try {
    const answer = await ask(isSlow ? { keyspaces: true, last_hour: true, keyspace } : {});
    if (latest && latest.epoch !== answer.epoch) slowAt = 0;
    latest = answer;
    answeredAt = performance.now();
    if (isSlow) {
      const isFirst = !keyspaces.length && answer.keyspaces.length > 0;
      const isMeasured = answer.keyspaces.every((one) => one.tables.every((table) => table.size));
      keyspaces = answer.keyspaces;
      showKeyspaces();
      showRelations(answer);
      showSlow(answer.slow);
      showHour(answer);
      slowAt = answeredAt + (isFirst && !isMeasured ? 0 : SLOW_MS);
      if ($("keyspace").value === keyspace) {
        ranges = answer.ranges.map((range) => ({ ...range, ...led.get(range.id) }));
        if (keyspaceShown()?.has_leaders) askLeaders(keyspace);
      } else slowAt = 0;
    }
    show();
    if (answer.postgres && performance.now() >= sessionsAt) askSessions();
  } catch (error) {
    if (error.status === 400 && keyspace) {
      $("keyspace").value = ""; // It was dropped.
      slowAt = 0;
      return look();
    }
    showSilence(error);
  }
  clearTimeout(timer);
  timer = setTimeout(look, LIVE_MS);
}

// Only the copies of a range know for sure who leads, and how much it has to do. The others don't wait for them.
async function askLeaders(keyspace) {
  const answer = await ask({ keyspace, relations: true, values: true }, "/ranges").catch(() => null);
  if (!answer || $("keyspace").value !== keyspace) return;
  led = new Map(answer.ranges.map(({ id, leader, bytes, requests_per_s, why_not_led, relations }) => [id, { leader, bytes, requests_per_s, why_not_led, relations }]));
  ranges = ranges.map((range) => ({ ...range, ...led.get(range.id) }));
  if (isSuperuser) askRangeKeys();
  else keepRangeKeys(answer);
  show();
}

function keepRangeKeys({ range_keys: keys }) {
  rangeKeys = keys ? new Map(keys.map((one) => [one.id, one])) : null;
}

async function askRangeKeys() {
  try {
    keepRangeKeys(await ask(null, "/range-keys"));
    isSuperuser = true;
  } catch (error) {
    [rangeKeys, isSuperuser] = [null, false];
    fill($("hidden-keys").querySelector("span"), `Not shown: ${error.message}.`);
  }
  showRanges();
}

// The rest of the page doesn't wait for this. A refusal goes into the audit log, so it isn't repeated.
async function askSessions() {
  sessionsAt = Infinity;
  try {
    showSessions(await ask(null, "/sessions"));
  } catch (error) {
    showSessions({ sessions: [], statements: [] }, `Sessions and statements aren’t shown: ${error.message}.`);
    if (error.status === 403) return;
  }
  sessionsAt = 0;
}

const keyspaceShown = () => keyspaces.find((one) => one.name === $("keyspace").value);

// --- making elements

function make(name, properties = {}, ...children) {
  const element = Object.assign(document.createElement(name), properties);
  element.append(...children);
  return element;
}

function draw(name, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

// Puts children into an element, but for those that it has already: what somebody selects or reads stays.
function fill(element, ...children) {
  const present = [...element.childNodes];
  const news = [...make("div", {}, ...children).childNodes];
  if (news.length !== present.length) element.replaceChildren(...news);
  else news.forEach((one, index) => one.isEqualNode(present[index]) || present[index].replaceWith(one));
}

// A text of ours, with commands between backquotes.
function withCommands(text) {
  return text.split("`").map((part, index) => (index % 2 ? make("code", { textContent: part }) : part));
}

// --- words

const plural = (count, one, many = `${one}s`) => `${numbers.format(count)} ${count === 1 ? one : many}`;

function bytes(count) {
  if (count == null) return "?";
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const step = Math.min(Math.floor(Math.log2(Math.max(count, 1)) / 10), units.length - 1);
  return `${numbers.format(count / 1024 ** step)} ${units[step]}`;
}

function milliseconds(count) {
  if (count == null) return "–";
  return Math.abs(count) < 1_000 ? `${numbers.format(count)} ms` : `${numbers.format(count / 1_000)} s`;
}

const listed = new Intl.ListFormat("en");
const nodesNamed = (ids) => (ids.length === 1 ? `node ${ids[0]}` : `nodes ${listed.format(ids.map(String))}`);
const sentence = (text) => text[0].toUpperCase() + text.slice(1);
const time = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "short" });
const MOVEMENTS = {
  join: "joining",
  leave: "leaving",
  remove: "being removed",
  replace: "being replaced",
  heal: "given up",
  rebalance: "getting other ranges",
};

const MOVED = {
  join: "joined",
  leave: "left",
  remove: "removed",
  replace: "replaced",
  heal: "given up",
  rebalance: "other ranges",
};

// --- showing

function show() {
  const { nodes, attention } = latest;
  document.body.classList.remove("stale");
  $("state").hidden = false;
  const name = latest.cluster === "OuroDB" ? "" : latest.cluster;
  document.title = `${attention.length ? `(${attention.length}) ` : ""}OuroDB ${name}`;
  $("cluster").textContent = name;
  $("seen").textContent = `Live, as node ${latest.node} sees it. Version ${latest.version}`;
  showAttention(attention, nodes);
  showMoves(latest.moves);
  showBackups([...(latest.standby ? [latest.standby.text] : []), ...(latest.backups?.texts ?? [])]);
  showPostgres(latest.postgres);
  showNodes(nodes);
  showConnection(nodes);
  showRing(nodes);
  showChosen(nodes);
  showRanges();
}

function showAttention(attention, nodes) {
  const up = nodes.filter((node) => node.state === "UP").length;
  const who = up === nodes.length ? `${up > 1 ? `All ${up} nodes are` : "The node is"} up` : `${up} of ${nodes.length} nodes are up`;
  const what = attention.length ? `${plural(attention.length, "thing needs", "things need")} attention` : "nothing needs attention";
  fill($("verdict"), `${who}; ${what}`);
  $("verdict").className = attention.length ? "bad" : "good";
  const items = attention.map(({ texts, remedy }) =>
    make(
      "li",
      { className: "item" },
      ...texts.map((text) => make("p", { textContent: `${sentence(text)}.` })),
      make("p", { className: "quiet" }, ...withCommands(remedy)),
    ),
  );
  fill($("items"), ...items);
}

function showSilence(error) {
  document.body.classList.add("stale");
  const seconds = Math.round((performance.now() - answeredAt) / 1_000);
  const why = error.status ? `${sentence(error.message)}.` : `Nobody answers at ${location.host}.`;
  const since = latest ? ` What you see is from ${seconds} s ago.` : "";
  $("seen").textContent = "";
  $("verdict").className = "bad";
  fill($("verdict"), error.status ? "This node refuses to tell" : "This node doesn’t answer");
  fill($("items"), make("li", { className: "item" }, `${why}${since} The page goes on asking; other nodes have one, too.`));
}

function told(move) {
  if (move.kind === "alter" || move.keyspace) return `Keyspace ${move.keyspace ?? ""} gets another replication`;
  return `${sentence(nodesNamed(move.nodes))} ${move.nodes.length === 1 ? "is" : "are"} ${MOVEMENTS[move.kind] ?? move.kind}`;
}

function showMoves({ under_way, waiting, ended }) {
  $("moves").hidden = !(under_way.length || waiting.length || ended.length);
  fill(
    $("moves-list"),
    ...under_way.map((move) => {
      const left = !move.left_s ? "" : `, about ${plural(Math.ceil(move.left_s), "second")} to go`;
      const text = move.stage === "copying"
        ? `${move.ranges_done} of ${plural(move.ranges, "range")}, ${bytes(move.bytes)} copied${left}`
        : "all is copied; reads go to the new copies";
      const bar = make("progress", { max: move.ranges || 1, value: move.stage === "copying" ? move.ranges_done : move.ranges || 1 });
      bar.setAttribute("aria-label", told(move));
      return make("li", {}, `${told(move)}: ${text}${move.waits ? `. It waits: ${move.waits}` : ""}`, bar);
    }),
    ...waiting.map((wish) => make("li", {}, `${wish.waits_for ? `Once node ${wish.waits_for} is back` : "Next"}: ${wish.keyspace ? `keyspace ${wish.keyspace}` : `node ${wish.node}`} (${MOVEMENTS[wish.kind] ?? wish.kind})`)),
    ...ended.map((move) => {
      const when = move.ended_ms ? `${time.format(move.ended_ms)}: ` : "";
      const who = move.keyspace ? `keyspace ${move.keyspace}` : nodesNamed(move.nodes);
      const how = move.is_done ? `${MOVED[move.kind] ?? move.kind}, ${bytes(move.bytes)} copied` : `not done: ${move.reason}`;
      return make("li", { className: "quiet" }, `${when}${who} ${how}${move.warning ? `; ${move.warning}` : ""}`);
    }),
  );
}

function showPostgres(postgres) {
  $("postgres").hidden = !postgres;
  if (!postgres) return;
  $("postgres").querySelector("p").textContent = `${postgres.text}.`;
  // Setting the same text again would end the reader's selection.
  const command = $("postgres").querySelector("pre");
  const text = `psql '${postgres.url}'`;
  if (command.textContent !== text) command.textContent = text;
  showServers(postgres.servers ?? []);
  showCpu(postgres.cpu ?? []);
  showHotSpots(postgres);
}

const cell = (text, className = "number") => make("td", { className, textContent: text });

function showServers(servers) {
  $("servers").hidden = !servers.length;
  const rows = servers.map((one) =>
    make(
      "tr",
      {},
      cell(`node ${one.node}`, ""),
      cell(numbers.format(one.clients)),
      cell(numbers.format(one.commits_per_s)),
      cell(numbers.format(one.aborts_per_s), "number spare"),
      cell(one.hit_percent == null ? "" : `${one.hit_percent} %`),
    ),
  );
  fill($("servers").querySelector("tbody"), ...rows);
}

// Fills the table of an element, which is hidden while it has no rows.
function list(id, items, cellsOf) {
  $(id).hidden = !items.length;
  fill($(id).querySelector("tbody"), ...items.map((one) => make("tr", {}, ...cellsOf(one))));
}

function showCpu(nodes) {
  const cores = (count) => cell(count == null ? "–" : `${count.toFixed(2)} cores`);
  const machine = (one) => cell(one.machine_percent == null ? "–" : `${one.machine_percent} % of ${plural(one.machine_cores, "core")}`, "number spare");
  list("cpu", nodes, (one) => [cell(`node ${one.node}`, "short"), cores(one.postgres_cores), cores(one.node_cores), machine(one)]);
}

function showHotSpots({ hot_tables: tables, hot_rows: rows }) {
  list("hot-tables", tables, (one) => [cell(fullName(one), ""), cell(numbers.format(one.read_per_s)), cell(numbers.format(one.written_per_s))]);
  list("hot-rows", rows, (one) => [cell(`${fullName(one)}${one.index ? `, index ${one.index}` : ""}`, ""), cell(numbers.format(one.waiting)), cell(`node ${one.node}`)]);
}

const fullName = ({ database, schema, name }) => `${database}.${schema}.${name}`;
const liesInTable = ({ kind, keys }) => kind === "primary key" && !keys;

function showRelations({ relations, relation_count: count, relations_problem: problem }) {
  $("relations").hidden = !relations;
  if (!relations) return;
  const notes = [
    count ? "One copy of the live rows, the largest table first." : problem ? "" : "None yet.",
    count > relations.length ? `\`ouro tables\` has all ${numbers.format(count)}.` : "",
    problem ? `Some may be missing or outdated: ${problem}.` : "",
  ];
  fill($("relations").querySelector("p"), ...withCommands(notes.join(" ")));
  const rows = relations.filter((one) => !liesInTable(one)).map((one) =>
    make(
      "tr",
      {},
      one.name === one.table ? cell(fullName(one), "") : cell(one.name, "index"),
      cell(one.keys == null ? "?" : one.is_counted ? numbers.format(one.keys) : `~${precise.format(one.keys)}`),
      cell(bytes(one.bytes)),
      cell(numbers.format(one.ranges.length), "number spare"),
    ),
  );
  fill($("relations").querySelector("tbody"), ...rows);
}

// The largest of PostgreSQL's tables and indexes in a range.
function heldIn({ relations = [] }) {
  const names = relations.filter((one) => !liesInTable(one)).map((one) => `${fullName(one)} (${bytes(one.bytes)})`);
  if (names.length > HELD_SHOWN) names.splice(HELD_SHOWN, Infinity, `${names.length - HELD_SHOWN} more`);
  return names.length ? [make("div", { className: "quiet" }, listed.format(names))] : [];
}

function showBackups(texts) {
  $("backups").hidden = !texts.length;
  fill($("backups").querySelector("ul"), ...texts.map((text) => make("li", { textContent: `${text}.` })));
}

// By number where that will do: a node keeps its colour when another one leaves.
const colourOf = (id) => {
  const ids = latest.nodes.map((node) => node.id);
  if (ids.length > COLOURS) return "";
  return `node-${Math.max(...ids) <= COLOURS ? id : ids.indexOf(id) + 1}`;
};

function showNodes(nodes) {
  const body = document.querySelector("#nodes tbody");
  const isFine = (node) => node.state === "UP" && !node.movement;
  const rows = [...nodes].sort((a, b) => isFine(a) - isFine(b) || a.id - b.id).map((node) => {
    const button = make("button", { type: "button", className: `node ${colourOf(node.id)}`, textContent: node.id });
    button.dataset.node = node.id;
    button.setAttribute("aria-pressed", node.id === chosen);
    button.setAttribute("aria-label", `Node ${node.id}`);
    const isUp = node.state === "UP";
    const state = [isUp ? "up" : "down", ...(node.movement ? [MOVEMENTS[node.movement] ?? node.movement] : [])].join(", ");
    return make(
      "tr",
      {},
      make("td", {}, button),
      cell(state, isUp ? "" : "bad"),
      cell(isUp && node.requests_per_s != null ? numbers.format(node.requests_per_s) : "–"),
      cell(isUp ? milliseconds(node.answer_ms) : "–", "number spare"),
      cell(bytes(node.load_bytes)),
      cell(bytes(node.disk_free_bytes), "number spare"),
      cell(isUp ? bytes(node.memory_bytes) : "–", "number spare"),
      cell(numbers.format(node.hints_waiting), "number spare"),
      cell(node.is_this_node ? "" : milliseconds(node.skew_ms), "number spare"),
      cell(node.version ?? "?", "short spare"),
    );
  });
  const focused = document.activeElement?.dataset?.node;
  fill(body, ...rows);
  if (focused) body.querySelector(`[data-node="${focused}"]`)?.focus({ preventScroll: true });
}

// --- PostgreSQL's sessions and statements

function showSessions(answer, note = sessionsNote(answer)) {
  list("blocking", waitTree(answer.sessions), sessionCells);
  list("sessions", answer.sessions, sessionCells);
  $("sessions").hidden = false;
  $("sessions").querySelector(".scroll").hidden = !answer.sessions.length;
  fill($("sessions").querySelector("p"), note);
  list("statements", answer.statements, (one) => [
    statementCell(one.statement),
    cell(one.database, "spare"),
    cell(numbers.format(one.calls)),
    cell(milliseconds(one.total_ms)),
    cell(`${precise.format(one.total_ms / one.calls)} ms`, "number spare"),
  ]);
}

function sessionsNote({ sessions, session_count: count, missing }) {
  const states = new Map();
  for (const one of sessions) states.set(stateOf(one), (states.get(stateOf(one)) ?? 0) + 1);
  if (count > sessions.length) states.set("not listed", count - sessions.length);
  const parts = [...states].map(([state, some]) => `${numbers.format(some)} ${state}`);
  const lacking = missing.length ? ` Those of ${nodesNamed(missing)} are missing: no answer came.` : "";
  return `${plural(count, "session")}${count ? `: ${listed.format(parts)}. The oldest transaction comes first` : ""}.${lacking}`;
}

// Lists each waiter once, below the blocker that is nearest to the head of its queue. A deadlock begins anywhere.
function waitTree(sessions) {
  const byPid = new Map(sessions.map((one) => [one.pid, one]));
  const sessionOf = (pid) => byPid.get(pid) ?? { pid, blocked_by: [] };
  const blockerCount = (pid) => sessionOf(pid).blocked_by.length;
  const headFirst = (pids) => [...pids].sort((a, b) => blockerCount(a) - blockerCount(b));
  const waiters = new Map();
  for (const one of sessions.filter((each) => each.blocked_by.length)) {
    const [blocker] = headFirst(one.blocked_by);
    waiters.set(blocker, [...(waiters.get(blocker) ?? []), one.pid]);
  }
  const rows = new Map();
  const visit = (pid, depth) => {
    if (rows.has(pid)) return;
    rows.set(pid, { ...sessionOf(pid), blocked_by: headFirst(sessionOf(pid).blocked_by), depth });
    for (const waiter of waiters.get(pid) ?? []) visit(waiter, depth + 1);
  };
  for (const pid of headFirst(new Set(sessions.flatMap((one) => one.blocked_by)))) {
    if (!blockerCount(pid)) visit(pid, 0);
  }
  for (const pid of waiters.keys()) visit(pid, 0);
  return [...rows.values()];
}

const stateOf = (session) => (session.blocked_by.length ? "blocked" : session.state);
const statementCell = (text) => make("td", { className: "statement" }, text ? make("code", { textContent: text }) : "");

function waitOf({ state, blocked_by: blockers, wait_event_type: type, wait_event: event }) {
  const names = blockers.map(String);
  if (names.length > BLOCKERS_SHOWN) names.splice(BLOCKERS_SHOWN, Infinity, `${names.length - BLOCKERS_SHOWN} more`);
  if (names.length) return `waits for ${listed.format(names)}`;
  if (state !== "active" || !type) return "";
  return event === "Extension" ? "waits for the nodes" : `${type}: ${event}`;
}

function sessionCells(one) {
  const twoLines = (className, first, second) => make("div", { className }, first, make("div", { className: "quiet" }, second));
  if (!one.state) return [cell(one.pid, "short"), make("td", { colSpan: 4, className: "quiet" }, "A process that isn’t listed here")];
  return [
    make("td", { className: "short" }, twoLines(`depth-${Math.min(one.depth ?? 0, DEPTH_SHOWN)}`, `${one.depth ? "↳ " : ""}${one.pid}`, `node ${one.node}`)),
    make("td", { className: "spare" }, twoLines("", `${one.user}@${one.database}`, `${one.application} ${one.client}`)),
    make("td", { className: "session-state" }, twoLines(one.blocked_by.length ? "bad" : "", `${stateOf(one)}, ${milliseconds(one.state_ms)}`, waitOf(one))),
    cell(milliseconds(one.transaction_ms), "number spare"),
    statementCell(one.statement),
  ];
}

// --- the last hour

const HOUR_S = 3_600;
const precise = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

function showHour({ last_hour: hour, node }) {
  $("hour").hidden = !hour;
  if (!hour) return;
  const kept = hour.points.length ? hour.points[0].ago_s + hour.point_s : 0;
  const since = kept < HOUR_S - hour.point_s ? ` Node ${node} keeps them since it was started.` : "";
  $("hour-text").textContent = `A point every ${hour.point_s} seconds${kept ? "" : "; the first is still to come"}.${since}`;
  showChart($("requests"), "Requests a second", hour, (count) => precise.format(count), [
    ["ring_requests_per_s", "all nodes", ""],
    ["node_requests_per_s", `node ${node}`, "own"],
  ]);
  showChart($("latency"), "Answers take", hour, (ms) => `${precise.format(ms)} ms`, [
    ["ring_mean_ms", "mean of all nodes", ""],
    ["node_p99_ms", `99% at node ${node}`, "own"],
  ]);
}

// Lines are [field of the points, name, class]. One breaks off where there was nothing to measure.
function showChart(figure, title, { points, point_s }, format, lines) {
  const most = Math.max(0, ...points.flatMap((point) => lines.map(([field]) => point[field] ?? 0))) || 1;
  const unit = 10 ** Math.floor(Math.log10(most));
  const top = unit * [1, 2, 4, 6, 8, 10].find((times) => times * unit >= most);
  const paths = lines.map(([field, , className]) => {
    const steps = points.map((point, index) => {
      if (point[field] == null) return "";
      const before = points[index - 1];
      const goesOn = before?.[field] != null && before.ago_s - point.ago_s < 2 * point_s;
      const place = `${HOUR_S - point.ago_s} ${(100 - (100 * point[field]) / top).toFixed(1)}`;
      return goesOn ? `L${place}` : `M${place}h0`;
    });
    return draw("path", { d: steps.join(""), class: className });
  });
  const legend = lines.map(([field, name, className]) => {
    const last = points.at(-1)?.[field];
    return make("span", { className }, last == null ? name : `${name}: ${format(last)}`);
  });
  const axis = (way, ...texts) => make("div", { className: `axis ${way}` }, ...texts.map((text) => make("span", {}, text)));
  const grid = draw("path", { class: "grid", d: [0, 50, 100].map((y) => `M0 ${y}H${HOUR_S}`).join("") });
  const label = `${title} over the last hour, up to ${format(top)}`;
  fill(
    figure,
    make("figcaption", {}, make("strong", {}, title), ...legend),
    axis("up", format(top), format(top / 2), "0"),
    draw("svg", { viewBox: `0 0 ${HOUR_S} 100`, preserveAspectRatio: "none", role: "img", "aria-label": label }, grid, ...paths),
    axis("along", "60 min ago", "30", "now"),
  );
}

// --- the ring

// A piece of a circle between two radii; it begins and ends at parts of a turn, from the top on.
function piece(inner, outer, at, share) {
  const point = (radius, part) => {
    const angle = 2 * Math.PI * part;
    return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
  };
  if (share > 0.999) return piece(inner, outer, at, 0.5) + piece(inner, outer, at + 0.5, 0.5);
  const [end, large] = [at + share, share > 0.5 ? 1 : 0];
  return (
    `M${point(outer, at)}A${outer} ${outer} 0 ${large} 1 ${point(outer, end)}` +
    `L${point(inner, end)}A${inner} ${inner} 0 ${large} 0 ${point(inner, at)}Z`
  );
}

// Who leads comes first, and then the copies as they take over.
const copiesOf = (range) => (range.leader ? [range.leader, ...range.nodes.filter((id) => id !== range.leader)] : range.nodes);

let drawn = "";

function showRing(nodes) {
  const down = new Set(nodes.filter((node) => node.state !== "UP").map((node) => node.id));
  const state = JSON.stringify([ranges.map((range) => [range.at, copiesOf(range)]), [...down], nodes.map((node) => node.id), chosen, found]);
  const rate = nodes.reduce((sum, node) => sum + (down.has(node.id) ? 0 : (node.requests_per_s ?? 0)), 0);
  const middle = [
    draw("text", { y: -4, class: "large" }, `${nodes.length - down.size} of ${nodes.length}`),
    draw("text", { y: 8 }, nodes.length === 1 ? "node up" : "nodes up"),
    draw("text", { y: 22 }, `${numbers.format(rate)} requests/s`),
  ];
  const svg = $("ring");
  if (state === drawn) {
    svg.querySelectorAll("text").forEach((text, index) => (text.textContent = middle[index].textContent));
    return;
  }
  drawn = state;
  const copies = Math.min(Math.max(1, ...ranges.map((range) => range.nodes.length)), 6);
  const width = 48 / Math.max(copies, 2);
  const paths = new Map(); // One for each node and copy, however many ranges there are.
  for (const range of ranges) {
    copiesOf(range).slice(0, copies).forEach((id, copy) => {
      const key = `${id} ${copy}`;
      const outer = 104 - copy * (width + 1);
      paths.set(key, (paths.get(key) ?? "") + piece(outer - width, outer, range.at, range.share));
    });
  }
  const pattern = draw(
    "pattern",
    { id: "hatched", width: 4, height: 4, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" },
    draw("rect", { width: 4, height: 4 }),
    draw("line", { y2: 4 }),
  );
  const pieces = [...paths].map(([key, d]) => {
    const id = Number(key.split(" ")[0]);
    const classes = [colourOf(id), down.has(id) ? "down" : "", id === chosen ? "chosen" : ""].join(" ");
    const path = draw("path", { d, class: classes }, draw("title", {}, `Node ${id}`));
    path.addEventListener("click", () => choose(id));
    return path;
  });
  const marker = found && found.keyspace === $("keyspace").value
    ? [draw("g", { class: "key", transform: `rotate(${360 * found.at})` }, draw("line", { y1: -108, y2: -52 }), draw("circle", { cy: -52, r: 2.5 }))]
    : [];
  svg.setAttribute("class", `${ranges.length > 200 ? "crowded" : ""} ${chosen ? "choosing" : ""}`);
  svg.replaceChildren(draw("defs", {}, pattern), ...pieces, ...marker, ...middle);
  const isLed = ranges.some((range) => "leader" in range);
  $("ring-text").textContent =
    "The circle stands for all keys. " +
    (copies === 1
      ? "Each piece is a range of them, and belongs to one node."
      : `Each piece is a range of them: outside the node that ${isLed ? "leads it" : "has the first copy"}, inside ${copies === 2 ? "the one that has the other" : `those that have the other ${copies - 1}`}.`) +
    (nodes.length > COLOURS ? " Choose a node to see where it is." : "") +
    (down.size ? " Hatched nodes are down." : "");
}

function choose(id) {
  chosen = chosen === id ? null : id;
  show();
  $("ring").scrollIntoView({ block: "nearest" });
}

function showChosen(nodes) {
  const node = nodes.find((one) => one.id === chosen);
  if (!node) return fill($("chosen"));
  const [first, all] = [0, 1].map((isAll) =>
    ranges.filter((range) => (isAll ? range.nodes.includes(chosen) : copiesOf(range)[0] === chosen)).reduce((sum, range) => sum + range.share, 0),
  );
  const hints = node.hints_waiting ? ` ${plural(node.hints_waiting, "change waits", "changes wait")} here for it.` : "";
  const facts = [
    `Rack ${node.rack} in ${node.dc}, machine ${node.host}.`,
    node.version ? `Version ${node.version}, ${bytes(node.disk_free_bytes)} of disk free, ${bytes(node.memory_bytes)} in memory.` : "",
    node.answer_ms == null ? "" : `Its answers take ${milliseconds(node.answer_ms)}.`,
    `First for ${percent.format(first)} of these keys, with copies of ${percent.format(all)}.`,
    node.ranges_led ? `Leads ${plural(node.ranges_led, "range")} of keyspaces with leaders.` : "",
    node.is_leader ? "Leads the log in which the ring agrees on members and tables." : "",
    node.is_this_node ? "" : `Its clock is ${milliseconds(node.skew_ms)} off.${hints}`,
  ];
  fill($("chosen"), make("strong", {}, `Node ${node.id}, ${node.cql}`), make("p", {}, facts.filter(Boolean).join(" ")));
}

// --- ranges with leaders

function showRanges() {
  const name = $("keyspace").value;
  const isLed = ranges.some((range) => "leader" in range);
  $("ranges").hidden = !isLed;
  if (!isLed) return;
  $("ranges-title").textContent = `Ranges of ${name}`;
  const splits = latest.splits.filter((one) => one.keyspace === name);
  fill($("splits"), ...splits.map((one) => make("li", {}, `Range ${one.range} was split off range ${one.parent}.`)));
  const spaces = new Map(ranges.flatMap(({ relations = [] }) => relations.map((one) => [one.first_key, fullName(one)])));
  const nextSpace = (space) => `0x${(BigInt(space) + 1n).toString(16).padStart(space.length - 2, "0")}`;
  const ends = new Map([...spaces].map(([space, table]) => [nextSpace(space), `the end of ${table}`]));
  $("hidden-keys").hidden = Boolean(rangeKeys) || !spaces.size;
  const bound = (range, side) => {
    const known = rangeKeys?.get(range.id)?.[side];
    if (known) return `${fullName(known)} ${known.key}`.trim();
    const [space, hidden] = range[side].split("...");
    if (spaces.has(space)) return `${spaces.get(space)}${hidden == null ? "" : " (?)"}`;
    return ends.get(range[side]) ?? range[side];
  };
  const keys = keyspaceShown()?.by_key
    ? (range) => ["from", "before"].filter((side) => range[side]).map((side) => `${side} ${bound(range, side)}`).join(", ") || "all"
    : ({ at, share }) => `${percent.format(at)} to ${percent.format(at + share)} of the circle`;
  const leaderOf = ({ leader, why_not_led: why }) => (leader ? `node ${leader}` : why ? `none: ${why}` : "…");
  const rows = ranges.map((range) =>
    make(
      "tr",
      {},
      make("td", { className: "number", textContent: range.id }),
      make("td", {}, keys(range), ...heldIn(range)),
      make("td", { className: "number spare", textContent: range.requests_per_s == null ? "?" : numbers.format(range.requests_per_s) }),
      make("td", { className: "number spare", textContent: bytes(range.bytes) }),
      make("td", { className: range.why_not_led ? "bad" : "short", textContent: leaderOf(range) }),
      make("td", { className: "short", textContent: range.nodes.join(", ") }),
    ),
  );
  fill(document.querySelector("#ranges tbody"), ...rows);
}

// --- keyspaces, tables, keys

function replicationOf({ has_leaders, replication }) {
  const copies = Object.entries(replication).map(([where, count]) =>
    where === "replication_factor" ? plural(Number(count), "copy", "copies") : `${count} in ${where}`,
  );
  return `${copies.join(", ")}${has_leaders ? ", with leaders" : ""}`;
}

// Options of a <select>; what was chosen stays so while it is there.
function offer(select, options) {
  const before = select.value;
  fill(select, ...options);
  if ([...select.options].some((option) => option.value === before)) select.value = before;
}

let hasChosenKeyspace = false;

function showConnection(nodes) {
  const { cql, dc } = nodes.find((node) => node.is_this_node) ?? nodes[0];
  const [, host, port] = cql.match(/^\[?(.*?)\]?:(\d+)$/);
  fill($("connect-shell"), `ouro shell ${host} ${port}`);
  fill($("connect-python"), `from cassandra.cluster import Cluster\nsession = Cluster([${JSON.stringify(host)}], port=${port}).connect()`);
  fill($("connect-dc"), dc);
}

function showKeyspaces() {
  const opened = new Set([...$("keyspaces").querySelectorAll("details[open] pre")].map((one) => one.textContent));
  const definitionOf = ({ name, definition }) =>
    make("details", { open: opened.has(definition) }, make("summary", {}, name), make("pre", {}, definition));
  const option = (name, text = name) => make("option", { value: name, textContent: text });
  offer($("keyspace"), [...keyspaces.map((one) => option(one.name)), option("", "the whole ring, first copies")]);
  if (!hasChosenKeyspace && keyspaces.length) $("keyspace").value = keyspaces[0].name;
  offer(
    $("table"),
    keyspaces.flatMap((one) => one.tables.map((table) => option(JSON.stringify([one.name, table.name]), `${one.name}.${table.name}`))),
  );
  showColumns();
  const bodies = keyspaces.map((one) =>
    make(
      "tbody",
      {},
      make("tr", {}, make("th", { scope: "rowgroup", textContent: one.name }), make("td", { colSpan: 2, className: "number quiet", textContent: replicationOf(one) })),
      ...one.tables.map((table) => {
        const [keys, size] = table.size ?? [null, null];
        return make("tr", {}, make("td", {}, definitionOf(table)), cell(keys == null ? "?" : plural(keys, "key")), cell(bytes(size)));
      }),
    ),
  );
  const nothing = make("tbody", {}, make("tr", {}, make("td", {}, "None yet. ", make("code", { textContent: "ouro shell" }), " is where to create some.")));
  fill($("keyspaces"), ...(bodies.length ? bodies : [nothing]));
}

function showSlow(statements) {
  $("slow").hidden = !statements.length;
  const items = statements.map(({ text, count, ms, time_us }) => {
    const when = time.format(time_us / 1_000);
    const often = count === 1 ? `${milliseconds(ms)}, ${when}` : `${count} times, up to ${milliseconds(ms)}, last ${when}`;
    return make("li", {}, make("code", { textContent: text }), " ", make("span", { className: "quiet", textContent: often }));
  });
  fill($("slow").querySelector("ul"), ...items);
}

const tableAsked = () => {
  const [keyspace, name] = JSON.parse($("table").value || "[null, null]");
  return [keyspace, keyspaces.find((one) => one.name === keyspace)?.tables.find((table) => table.name === name)];
};

// One field for each column of the partition key.
function showColumns() {
  const [, table] = tableAsked();
  const columns = table?.key ?? [];
  const labels = JSON.stringify(columns);
  if ($("columns").dataset.labels === labels) return; // Somebody may be typing there.
  $("columns").dataset.labels = labels;
  $("columns").replaceChildren(
    ...columns.map(([name, type]) => make("label", {}, `${name} (${type})`, make("input", { required: true, autocomplete: "off", spellcheck: false }))),
  );
}

async function find(event) {
  event.preventDefault();
  const [keyspace, table] = tableAsked();
  if (!table) return;
  const key = [...$("columns").querySelectorAll("input")].map((input) => input.value);
  try {
    const answer = await ask({ keyspace, table: table.name, key });
    found = { ...answer.key, keyspace };
    const [first, ...others] = copiesOf(answer.key);
    const isLed = "leader" in answer.key;
    const role = !isLed ? "first copy" : answer.key.leader ? "leads" : "should lead, but nobody is known to";
    const rest = others.length ? `; ${nodesNamed(others)} ${others.length === 1 ? "has a copy" : "have copies"}` : "";
    const down = answer.nodes.filter((node) => node.state !== "UP" && answer.key.nodes.includes(node.id)).map((node) => node.id);
    const lost = down.length ? ` ${sentence(nodesNamed(down))} ${down.length === 1 ? "is" : "are"} down.` : "";
    fill($("found"), make("strong", {}, `Node ${first}`), ` (${role})${rest}.${lost} The ring shows the place.`);
    showKeyspace(keyspace);
  } catch (error) {
    found = null;
    fill($("found"), make("span", { className: "bad", textContent: sentence(error.message) }));
  }
}

function showKeyspace(name) {
  hasChosenKeyspace = true;
  $("keyspace").value = name;
  slowAt = 0;
  look();
}

// --- what people do

$("nodes").addEventListener("click", ({ target }) => {
  if (target.dataset.node) choose(Number(target.dataset.node));
});
$("keyspace").addEventListener("change", () => showKeyspace($("keyspace").value));
$("hidden-keys").querySelector("button").addEventListener("click", askRangeKeys);
$("table").addEventListener("change", showColumns);
$("find").addEventListener("submit", find);
document.addEventListener("visibilitychange", look);
look();
