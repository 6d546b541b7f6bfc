// The web console. It polls the JSON API and rebuilds the parts of the page that have changed.
//
// Names of files, hosts and file systems are untrusted. They reach the page only as text nodes and attribute
// values through el(). Never use innerHTML here.
'use strict';

const POLL_MS = 2000;
const CHART_SPANS_MINUTES = [4, 20, 60];  // The charts use the first one that covers the history.
const MAX_ROWS = 300, OVERVIEW_ROWS = 9;
const MIB = 1 << 20;
const SVG_TAGS = new Set(['svg', 'g', 'rect', 'line', 'circle', 'text', 'title']);

const state = {
  cluster: null,  // The last reply of /api/cluster.
  samples: [],    // The last reply of /api/history.
  events: null,   // These four are null while loading, and an Error after a failure.
  directory: null,
  quotas: null,
  retention: null,
  fsId: null,     // The file system and the directories below its root that the treemap shows.
  path: [],
};

// ---- Building blocks

const byId = id => document.getElementById(id);

// `spec` is a tag name followed by classes, such as "div.card". A leading object holds attributes.
function el(spec, ...children) {
  const [tag, ...classes] = spec.split('.');
  const node = SVG_TAGS.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag)
                                 : document.createElement(tag);
  node.classList.add(...classes.filter(Boolean));
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [name, value] of Object.entries(attributes)) {
    if (name === 'style') Object.entries(value).forEach(([key, text]) => node.style.setProperty(key, text));
    else if (name === 'onclick') node.addEventListener('click', value);
    else node.setAttribute(name, value);
  }
  node.append(...children.flat().filter(child => child !== null && child !== false));
  return node;
}

// Leaves unchanged content alone, which preserves the selection and the focus.
function show(id, node) {
  if (!byId(id).firstChild?.isEqualNode(node)) byId(id).replaceChildren(node);
}

const card = (title, ...content) => el('div.card', el('h2', title), ...content);
const empty = (...text) => el('div.empty', ...text);
const pill = (tone, text = tone) => el(`span.pill.${tone}`, text);
const sum = (items, value) => items.reduce((total, item) => total + value(item), 0);

// Returns a placeholder for a value that is loading or has failed, or null if it is ready.
function placeholder(value) {
  return value === null ? empty('Loading…') : value instanceof Error ? empty(value.message) : null;
}

function meter(used, limit) {
  const fraction = Math.min(used / limit, 1);
  const width = `${(100 * fraction).toFixed(1)}%`;
  return el(`div.meter.${fraction >= 0.9 ? 'warning' : ''}`, el('div', {style: {width}}));
}

// A column is [heading, cell(row), class].
function table(columns, rows, rowClass = () => '', maxRows = MAX_ROWS) {
  const cells = row => columns.map(([heading, cell, style = '']) =>
    el(`td.${style}`, {'data-label': heading}, el('div', cell(row))));
  return el('div.scroll', el('table',
      el('thead', el('tr', columns.map(([heading, , style = '']) => el(`th.${style}`, heading)))),
      el('tbody', rows.slice(0, maxRows).map(row => el(`tr.${rowClass(row)}`, cells(row))))),
    rows.length > maxRows && empty(`${plural(rows.length - maxRows, 'more is', 'more are')} not shown.`));
}

function scaled(value, base, units) {
  let unit = 0;
  for (; value >= base && unit + 1 < units.length; unit++) value /= base;
  return `${Number(value.toFixed(value < 10 ? 1 : 0))}${units[unit]}`;
}
const bytes = value => scaled(value, 1024, ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']);
const rate = value => `${bytes(value)}/s`;
const count = value => Math.round(value).toLocaleString('en-US');
const plural = (n, noun, nouns = `${noun}s`) => `${count(n)} ${n === 1 ? noun : nouns}`;
const latency = microseconds => scaled(microseconds, 1000, ['us', 'ms', 's']);
const utcTime = time => `${time.slice(0, 19)}Z`;
// Rounds down to the two largest units, such as "45s", "3m 20s" or "7d".
function duration(seconds) {
  const parts = [[seconds / 86400, 'd'], [seconds / 3600 % 24, 'h'], [seconds / 60 % 60, 'm'], [seconds % 60, 's']];
  const first = parts.findIndex(([n]) => n >= 1);
  return parts.slice(first, first + 2).filter(([n]) => n >= 1).map(([n, unit]) => Math.floor(n) + unit).join(' ') || '0s';
}
const capitalized = text => text.startsWith('etcd') ? text : text.charAt(0).toUpperCase() + text.slice(1);

// Resolves to the entered text, or to null if the user cancels.
function ask({title, text, action, input = false}) {
  byId('dialog-title').textContent = title;
  byId('dialog-text').textContent = text;
  byId('dialog-ok').textContent = action;
  Object.assign(byId('dialog-input'), {hidden: !input, value: ''});
  const dialog = byId('dialog');
  dialog.returnValue = '';
  dialog.showModal();
  byId(input ? 'dialog-input' : 'dialog-cancel').focus();
  return new Promise(resolve => {
    dialog.onclose = () => resolve(dialog.returnValue === 'ok' ? byId('dialog-input').value.trim() : null);
  });
}

// ---- The API

async function api(path, method = 'GET') {
  const token = sessionStorage.getItem('token');
  const headers = token ? {Authorization: `Bearer ${encodeURIComponent(token)}`} : {};
  let response, body;
  try {
    response = await fetch(`api/${path}`, {method, headers, signal: AbortSignal.timeout(60000)});
    body = await response.json();
  } catch {
    throw new Error('The console does not reply. Check that "curvefs console" is running.');
  }
  if (!response.ok) throw Object.assign(new Error(`${capitalized(body.error)}.`), {status: response.status});
  return body;
}

async function askForToken() {
  const token = await ask({title: 'Enter the token', action: 'Continue', input: true,
                           text: 'It is in the token file of the console, or in the address that it printed.'});
  if (token) sessionStorage.setItem('token', token);
  return Boolean(token);
}

async function evict(client) {
  const text = `${client.host}:${client.path} loses its locks and its unsynced changes, and must be mounted again.`;
  if (await ask({title: `Evict client ${client.id}?`, text, action: 'Evict'}) === null) return;
  for (;;) {
    try {
      await api(`evict?client=${encodeURIComponent(client.id)}`, 'POST');
      return refresh();
    } catch (error) {
      if (error.status !== 401) return ask({title: 'The eviction failed', text: error.message, action: 'Close'});
      if (!await askForToken()) return;
    }
  }
}

// ---- Overview

const charts = {};

function createCharts() {
  const color = name => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
  const create = (id, format, least, series) => {
    charts[id]?.destroy();
    charts[id] = new Chart(byId(id), {
      type: 'line',
      data: {datasets: series.map(([label, key, tone]) => ({
        label, key, data: [], borderColor: color(tone), backgroundColor: `${color(tone)}22`, fill: true,
        borderWidth: 2, pointRadius: 0, spanGaps: 0.25, cubicInterpolationMode: 'monotone'}))},
      options: {
        animation: false, maintainAspectRatio: false, interaction: {mode: 'index', intersect: false},
        plugins: {
          legend: {align: 'end', labels: {boxWidth: 8, boxHeight: 8, color: color('muted')}},
          tooltip: {callbacks: {title: ([point]) => utcTime(point.raw.time),
                                label: point => `${point.dataset.label}: ${format(point.parsed.y)}`}},
        },
        scales: {
          x: {type: 'linear', max: 0, grid: {display: false, borderColor: color('line')},
              ticks: {color: color('muted'), count: 5, callback: value => value ? `${value}m` : 'now'}},
          y: {min: 0, suggestedMax: least, grid: {color: color('line'), drawBorder: false},
              ticks: {color: color('muted'), maxTicksLimit: 5, callback: format}},
        },
      },
    });
  };
  create('throughput', rate, MIB, [['Read', 'read', 'accent'], ['Write', 'written', 'second']]);
  create('operations', value => scaled(value, 1000, ['/s', 'k/s', 'M/s']), 10,
         [['All mounts', 'operations', 'accent']]);
  create('latency', latency, 100, [['Per operation', 'latency_us', 'second']]);
}

function updateCharts(now) {
  const age = sample => Math.max(0, now - Date.parse(sample.time)) / 60000;
  const samples = state.samples.filter(sample => age(sample) <= CHART_SPANS_MINUTES.at(-1));
  const span = CHART_SPANS_MINUTES.find(minutes => samples.every(sample => age(sample) <= minutes));
  // A power of two gives the axis round labels in binary units.
  const {y} = charts.throughput.options.scales;
  y.max = 2 ** Math.ceil(Math.log2(Math.max(MIB, ...samples.flatMap(s => [s.read, s.written]))));
  y.ticks.stepSize = y.max / 4;
  for (const chart of Object.values(charts)) {
    chart.options.scales.x.min = -span;
    for (const dataset of chart.data.datasets)
      dataset.data = samples.map(s => ({x: -age(s), y: s[dataset.key], time: s.time}));
    chart.update();
  }
}

const isMount = client => client.host !== '';
const withoutForks = cluster => cluster.file_systems.filter(fs => !fs.fork);
const fsLink = fs => el('a', {href: `#filesystems/${fs.id}`}, fs.name);
const limitOf = fs => fs.capacity || fs.volume_bytes;
const usedText = fs => fs.used_bytes === null ? 'unknown'
                     : bytes(fs.used_bytes) + (limitOf(fs) ? ` of ${bytes(limitOf(fs))}` : '');

// A fork counts only what it adds to its origin.
const usageCell = fs => fs.fork ? `+${bytes(fs.fork.added_bytes)}`
  : [usedText(fs), limitOf(fs) > 0 && meter(fs.used_bytes, limitOf(fs))];

// Marks a value if the named health check has a warning about the file system.
function checked(cluster, name, fs, text) {
  const finding = cluster.checks.find(check => check.name === name).findings
    .find(f => f.severity !== 'notice' && f.object === `file system '${fs.name}'`);
  return finding ? el(`span.pill.${finding.severity}`, {title: capitalized(finding.cause)}, text) : text;
}

const backupText = backup => !backup ? 'unknown' : backup.age_seconds === null ? 'none' : `${duration(backup.age_seconds)} ago`;
const replicaText = replica => !replica ? 'none' : replica.lag_seconds === undefined ? 'unknown'
  : replica.age_seconds === null ? 'no backup yet' : replica.lag_seconds ? `${duration(replica.lag_seconds)} behind` : 'up to date';
const protectionColumns = cluster => [
  ['Newest backup', fs => checked(cluster, 'backups', fs, backupText(fs.backup)), 'tight'],
  ['Replica', fs => checked(cluster, 'replication', fs, replicaText(fs.replica)), 'tight'],
];

// Returns the MDS servers, etcd members and metaservers in one form. `host` is missing for one that runs separately.
function serversOf(cluster) {
  const hostAt = address => cluster.hosts.find(host => host.address === address);
  const state = server => server.answers ? 'up' : 'down';
  // Only an MDS can query an etcd member, and a member without a quorum fails like one that is down.
  const etcdState = member => {
    const host = hostAt(member.address), mds = cluster.mds.find(m => m.address === member.address);
    if (member.answers || host?.state === 'down') return state(member);
    return host && !mds?.answers ? 'unknown' : cluster.etcd.some(other => other.answers) ? 'down' : 'unavailable';
  };
  return [
    ...cluster.mds.map(m => ({name: 'MDS', address: m.address, host: hostAt(m.address), state: m.leads ? 'leader' : state(m)})),
    ...cluster.etcd.map(m => ({name: 'etcd', address: m.address, host: hostAt(m.address), state: etcdState(m)})),
    ...cluster.metaservers.map(m => ({...m, name: `metaserver ${m.id}`, state: m.answers && m.retired ? 'retired' : state(m),
                                      host: cluster.hosts.find(host => host.metaservers.includes(m.id))}))];
}

const isUp = ({state}) => ['ready', 'up', 'leader', 'retired'].includes(state);
const failedFirst = items => [...items].sort((a, b) => isUp(a) - isUp(b));
const diskCell = m => m?.disk_bytes
  ? [`${bytes(m.disk_free_bytes)} free`, meter(m.disk_bytes - m.disk_free_bytes, m.disk_bytes)] : '–';

function hostTable(cluster, moreColumns, maxRows) {
  const servers = serversOf(cluster), on = host => servers.filter(server => server.host === host);
  const label = (server, host) => ['up', host.state].includes(server.state) ? server.name : `${server.name} ${server.state}`;
  return table([
    ['Host', host => el('strong', host.name)], ['State', host => pill(host.state)], ...moreColumns,
    ['Servers', host => el('div.pills', on(host).map(server => pill(server.state, label(server, host))))],
    ['Disk', host => diskCell(on(host).find(server => server.disk_bytes)), 'tight'],
  ], failedFirst(cluster.hosts), () => '', maxRows);
}

function checkRow(check) {
  const shown = check.findings.slice(0, 5);
  const sentence = f => `${capitalized(f.object)}${f.cause.startsWith('it ') ? f.cause.slice(2) : `: ${f.cause}`}.`;
  return el('div.check', {'data-check': check.name},
    pill(check.severity), el('strong', check.name), el('span.muted', check.summary),
    shown.map(f => el(`div.finding.${f.severity}`,
                      sentence(f), el('div.muted', `Next step: ${f.action}.`))),
    check.findings.length > shown.length &&
      el('div.finding.unknown', `${plural(check.findings.length - shown.length, 'more finding')}; see "curvefs status --json".`));
}

function renderOverview(cluster) {
  const figure = (label, value, note, tone = '') =>
    el(`div.card.figure.${tone}`, el('span.muted', label), el('strong', cluster.leader || tone ? value : '–'),
       el('span.muted', cluster.leader || tone ? note : 'unknown'));
  const passed = cluster.checks.filter(c => ['ok', 'notice'].includes(c.severity)).length;
  const [kind, members] = cluster.hosts.length ? ['Hosts', cluster.hosts] : ['Servers', serversOf(cluster)];
  const failed = members.filter(member => !isUp(member));
  const origins = withoutForks(cluster), forks = cluster.file_systems.length - origins.length;
  show('figures', el('div.figures',
    figure('Health', capitalized(cluster.health), `${passed} of ${cluster.checks.length} checks pass`, cluster.health),
    figure(kind, `${members.length - failed.length} of ${members.length}`,
           failed.length === 1 ? `up; ${failed[0].name} is ${failed[0].state}` : 'up', failed.length ? 'warning' : 'plain'),
    figure('Copysets', `${cluster.copysets.whole} of ${cluster.copysets.all}`, 'fully replicated'),
    figure('Data', bytes(sum(cluster.file_systems, fs => fs.fork?.added_bytes ?? fs.used_bytes)),
           plural(sum(cluster.file_systems, fs => fs.fork ? Math.max(fs.fork.added_inodes, 0) : fs.used_inodes), 'inode')),
    figure('Mounts', count(sum(cluster.file_systems, fs => fs.mounts)),
           `of ${plural(origins.length, 'file system')}${forks ? ` and ${plural(forks, 'fork')}` : ''}`)));

  const rank = check => ['error', 'warning', 'unknown', 'notice', 'ok'].indexOf(check.severity);
  const green = cluster.checks.filter(c => c.severity === 'ok'), skipped = cluster.checks.filter(c => !c.evidence && !c.findings.length);
  const others = cluster.checks.filter(c => !green.includes(c) && !skipped.includes(c));
  show('checks', el('div', others.sort((a, b) => rank(a) - rank(b)).map(checkRow), skipped.length > 0 &&
    checkRow({severity: 'unknown', name: plural(skipped.length, 'other check'), summary: 'cannot run without an MDS leader', findings: []})));
  byId('passed-summary').parentNode.hidden = green.length === 0;
  show('passed-summary', el('span', `${plural(green.length, 'check')} without findings`));
  show('passed-checks', el('div', green.map(checkRow)));

  // The largest file systems, each followed by its first forks.
  const listed = origins.sort((a, b) => b.used_bytes - a.used_bytes).slice(0, OVERVIEW_ROWS)
    .flatMap(origin => [origin, ...cluster.file_systems.filter(fs => fs.fork?.family_id === origin.id).slice(0, 2)])
    .slice(0, OVERVIEW_ROWS);
  show('capacity', el('div.columns',
    card(kind, cluster.hosts.length ? hostTable(cluster, [], OVERVIEW_ROWS) : table([
      ['Server', server => el('strong', server.name), 'tight'], ['State', server => pill(server.state)],
      ['Address', server => server.address || 'none', 'mono'], ['Disk', diskCell, 'tight'],
    ], failedFirst(members), () => '', OVERVIEW_ROWS)),
    card(['File systems', listed.length < cluster.file_systems.length &&
            el('a', {href: '#filesystems'}, `show all ${count(cluster.file_systems.length)}`)].filter(Boolean),
      listed.length === 0 ? noFileSystems(cluster) : table([
        ['Name', fs => fs.fork ? [el('span.muted', '↳ fork '), fsLink(fs)] : fsLink(fs)], ['Used', usageCell, 'tight'],
        ...protectionColumns(cluster),
      ], listed))));

  updateCharts(Date.parse(cluster.time));
}

const withoutLeader = () => empty('This is unknown while the MDS has no leader.');
const noFileSystems = cluster => cluster.leader
  ? empty('There is no file system yet. Create one with ', el('code', 'curvefs fs create'), '.') : withoutLeader();

// ---- Topology

// Draws one column per metaserver and one row per copyset, whose replicas a line connects.
function copysetDiagram(cluster, zones) {
  const LEFT = 210, COLUMN = 120, GAP = 14, TOP = 62, ROW = 34, NOTE = 430;
  const isWhole = copyset => copyset.replicas.every(r => ['leader', 'follower'].includes(r.state));
  const rows = [...cluster.replication].sort((a, b) => isWhole(a) - isWhole(b)).slice(0, MAX_ROWS);
  const height = TOP + ROW * rows.length - 8;
  const parts = [], centers = new Map();
  let x = LEFT;
  for (const [zone, metaservers] of zones) {
    const width = COLUMN * metaservers.length;
    parts.push(el('rect.zone', {x, y: 0, width, height, rx: 8}),
               el('text.muted', {x: x + width / 2, y: 18, 'text-anchor': 'middle'}, zone));
    metaservers.forEach((m, i) => {
      centers.set(m.id, x + COLUMN * (i + 0.5));
      parts.push(el('text', {x: centers.get(m.id), y: 36, 'text-anchor': 'middle'}, `metaserver ${m.id}`));
    });
    x += width + GAP;
  }
  rows.forEach((copyset, i) => {
    const y = TOP + ROW * i, replicas = copyset.replicas.filter(r => centers.has(r.metaserver));
    const xs = replicas.map(r => centers.get(r.metaserver));
    const fs = cluster.file_systems.find(f => f.id === copyset.fs_id);
    const operator = cluster.operators.find(op => op.copyset === copyset.id);
    const troubles = replicas.filter(r => !['leader', 'follower', 'leaderless'].includes(r.state))
      .map(r => `${r.state} on metaserver ${r.metaserver}${r.lag ? ` (${plural(r.lag, 'log entry', 'log entries')} behind)` : ''}`);
    if (!replicas.some(r => r.state === 'leader')) troubles.unshift('no leader');
    parts.push(
      el('text', {x: 0, y: y + 4}, `copyset ${copyset.id}`),
      el('text.muted', {x: 90, y: y + 4}, (fs?.name ?? (copyset.fs_id ? '' : plural(copyset.tenants, 'file system'))).slice(0, 17)),
      xs.length > 0 && el('line.link', {x1: Math.min(...xs), x2: Math.max(...xs), y1: y, y2: y}),
      ...replicas.map((r, k) => el(`g.replica.${r.state}`, el('title', `${r.state} ${r.detail}`),
        el('circle', {cx: xs[k], cy: y, r: 10}),
        el('text', {x: xs[k], y: y + 4.5, 'text-anchor': 'middle'},
           {leader: 'L', down: '×', lagging: '!', diverged: '≠', joining: '+', leaderless: '?'}[r.state] ?? ''))),
      el('text.muted', {x, y: y + 4},
         capitalized(operator ? `in progress: ${operator.goal}` : troubles.join(', ') || 'in sync')));
  });
  return el('div.scroll', el('svg', {width: x + NOTE, height, role: 'img', 'aria-label': 'Replicas by metaserver'},
                             parts));
}

function renderTopology(cluster) {
  const zones = new Map();
  for (const m of [...cluster.metaservers].sort((a, b) => a.zone.localeCompare(b.zone) || a.id - b.id))
    zones.set(m.zone, [...zones.get(m.zone) ?? [], m]);
  const server = (name, note, status) =>
    el('div.item', el('div.row', el('strong', name), status), note && el('span.muted', note));
  show('hosts', el('div', cluster.hosts.length > 0 && card('Hosts',
    hostTable(cluster, [['Address', host => host.address, 'mono'], ['Zone', host => host.zone]], MAX_ROWS))));
  byId('hosts').hidden = cluster.hosts.length === 0;
  const named = name => serversOf(cluster).filter(s => s.name === name).map(s =>
    server(s.host?.name ?? s.address, null, name === 'MDS' && s.state === 'up' ? pill('unknown', 'standby') : pill(s.state)));
  show('zones', el('div.zones',
    card('MDS', named('MDS')), card('etcd', named('etcd')),
    [...zones].map(([zone, metaservers]) => card(`Zone ${zone}`, metaservers.map(m => server(
      `metaserver ${m.id} on ${m.host}`,
      m.answers ? `${m.address} · ${plural(m.replicas, 'Raft replica')}, ${m.leads} leading` : m.address || 'no address',
      !m.answers ? pill('down') : m.retired ? pill('notice', 'retired') : pill('ok', 'up')))))));
  show('copysets', el('div.stack',
    card('Copysets and their Raft replicas', !cluster.leader ? withoutLeader()
      : cluster.replication.length === 0 ? empty('The first file system creates the first copyset.')
      : copysetDiagram(cluster, zones)),
    card('Repairs and moves', cluster.operators.length === 0 ? empty('None is in progress.') : table([
      ['Copyset', op => op.copyset], ['Goal', op => op.goal], ['Reason', op => op.reason],
      ['Next step', op => op.step], ['Age', op => duration(op.age_seconds), 'number'],
    ], cluster.operators))));
}

// ---- File systems

// Lays out items, largest first, in a rectangle. This is the squarified treemap of Bruls, Huizing and van Wijk.
function squarify(items, width, height) {
  const scale = width * height / sum(items, item => item.bytes), tiles = [];
  let x = 0, y = 0;
  for (let start = 0; start < items.length;) {
    const side = Math.min(width, height);
    const thicknessOf = row => sum(row, item => item.bytes) * scale / side;
    const worstRatio = row => Math.max(...row.map(item => {
      const ratio = item.bytes * scale / thicknessOf(row) ** 2;
      return Math.max(ratio, 1 / ratio);
    }));
    let end = start + 1;
    while (end < items.length && worstRatio(items.slice(start, end + 1)) <= worstRatio(items.slice(start, end))) end++;
    const row = items.slice(start, end), thickness = thicknessOf(row), vertical = width >= height;
    let offset = 0;
    for (const item of row) {
      const length = item.bytes * scale / thickness;
      tiles.push(vertical ? {item, x, y: y + offset, w: thickness, h: length}
                          : {item, x: x + offset, y, w: length, h: thickness});
      offset += length;
    }
    if (vertical) [x, width] = [x + thickness, width - thickness];
    else [y, height] = [y + thickness, height - thickness];
    start = end;
  }
  return tiles;
}

function zoomTo(path) {
  Object.assign(state, {path, directory: null});
  render();
  loadView();
}

function treemap(directory) {
  const WIDTH = 1200, HEIGHT = 360;
  const items = directory.entries.filter(entry => entry.bytes > 0);
  const rest = directory.bytes - sum(items, item => item.bytes);
  if (rest > 0) items.push({name: 'other entries', bytes: rest});
  if (items.length === 0) return empty('This directory holds no data.');
  const percent = (value, whole) => `${(100 * value / whole).toFixed(3)}%`;
  const path = state.path;
  return el('div.treemap', squarify(items.sort((a, b) => b.bytes - a.bytes), WIDTH, HEIGHT).map((tile, i) => {
    const {item} = tile, name = item.name + (item.directory ? '/' : '');
    const size = bytes(item.bytes) + (item.directory ? ` in ${plural(item.files, 'file')}` : '');
    return el(item.directory ? 'button.tile' : 'div.tile.file', {
      title: `${name}: ${size}`, 'data-inode': item.inode ?? '',
      style: {left: percent(tile.x, WIDTH), top: percent(tile.y, HEIGHT), width: percent(tile.w, WIDTH),
              height: percent(tile.h, HEIGHT), '--hue': (222 + 47 * i) % 360},
      onclick: () => item.directory && zoomTo([...path, item]),
    }, tile.w > 50 && tile.h > 26 && [el('span', name), ...tile.h > 46 ? [el('span', size)] : []]);
  }));
}

function retentionCards(fs, retention, now) {
  const {snapshots, backups, backup, replica} = retention;
  const fact = (name, value) => el('div.item.row', name, el('span.muted.value', value));
  const hint = (text, command) => el('div.item.muted', `${text} with `, el('code', command), '.');
  const ago = time => `${duration(Math.max(0, Date.parse(now) - Date.parse(time)) / 1000)} ago`;
  const token = fs.require_token ? ' --token-file FILE' : '';
  const health = state => state ? [
    fact('Newest backup', backupText(state)),
    fact('Lag', state.lag_seconds ? duration(state.lag_seconds) : 'none'),
    fact('Last drill', !state.drilled ? 'none' : `${state.drill_error ? 'failed' : 'passed'} ${ago(state.drilled)}`)] : [];
  return el('div.zones',
    card(`Snapshots (${count(snapshots.length)})`, snapshots.length === 0 ? hint('Take one', `curvefs snapshot create ${fs.name} NAME${token}`)
      : el('div.list', snapshots.map(s => fact(s.name, utcTime(s.created))).reverse())),
    card(`Backups (${count(backups.length)})`, fs.volume_bytes ? el('div.item.muted', 'A volume has backups only in a replica.')
      : backups.length === 0 ? hint('Create one', `curvefs backup create ${fs.name}${token}`) : health(backup)),
    card('Replica', replica ? [fact('Store', replica.url), ...health(replica)]
      : fs.fork ? el('div.item.muted', 'A fork uses the replica of its origin, which has none.') : hint('Add one', `curvefs replica add ${fs.name} URL`)),
    card('Trash',
      fact('Retention', retention.trash_seconds ? duration(retention.trash_seconds) : 'off'),
      fact('Entries', (retention.trash_truncated ? 'more than ' : '') + count(retention.trash_entries)),
      !retention.trash_seconds && hint('Enable it', `curvefs fs update ${fs.name} --trash 7d`)));
}

// Lists the forks of a family that match the filter. Each is followed by its own forks.
function renderForks(cluster, familyId) {
  const children = new Map();
  for (const fs of cluster.file_systems.filter(fs => fs.fork?.family_id === familyId))
    children.set(fs.fork.origin_id, children.get(fs.fork.origin_id) ?? []).get(fs.fork.origin_id).push(fs);
  const below = origin => (children.get(origin.id) ?? []).flatMap(fs => [{...fs, origin}, ...below(fs)]);
  const family = cluster.file_systems.find(fs => fs.id === familyId), forks = family ? below(family) : [];
  byId('fs-forks').hidden = forks.length === 0;
  if (forks.length === 0) return;
  const filter = byId('fork-filter').value.toLowerCase();
  const shown = forks.filter(fs => `${fs.name} ${fs.origin.name}`.toLowerCase().includes(filter));
  show('fork-summary', el('span', `${plural(forks.length, 'fork')} of ${family.name}, `,
                          `adding ${bytes(sum(forks, fs => fs.fork.added_bytes))}`));
  show('fork-list', shown.length === 0 ? empty('No fork matches.') : table([
    ['Name', fsLink], ['Origin', fs => fs.origin.name], ['Mounts', fs => fs.mounts, 'number'],
    ['Added', fs => bytes(fs.fork.added_bytes), 'number'],
    ['Inodes', fs => (fs.fork.added_inodes < 0 ? '' : '+') + count(fs.fork.added_inodes), 'number'],
    ...protectionColumns(cluster),
    ['Created', fs => utcTime(fs.fork.created), 'tight'],
    ['Expires', fs => fs.fork.expires ? utcTime(fs.fork.expires) : 'never', 'tight'],
  ], shown, fs => fs.id === state.fsId ? 'selected' : ''));
}

function renderFileSystems(cluster) {
  show('fs-list', card('File systems', cluster.file_systems.length === 0 ? noFileSystems(cluster) : table([
    ['Name', fsLink],
    ['State', fs => pill(fs.ready ? 'ok' : 'notice', fs.state)],
    ['Used', usageCell, 'tight'],
    ['Inodes', fs => fs.used_inodes === null ? 'unknown' : count(fs.used_inodes) + (fs.inodes ? ` of ${count(fs.inodes)}` : ''), 'number'],
    ['Mounts', fs => fs.mounts, 'number'],
    ['Forks', fs => count(sum(cluster.file_systems, other => other.fork?.family_id === fs.id)), 'number'],
    ...protectionColumns(cluster),
    ['Data store', fs => fs.data, 'mono'],
  ], withoutForks(cluster), fs => fs.id === state.fsId ? 'selected' : '')));
  const fs = cluster.file_systems.find(f => f.id === state.fsId);
  renderForks(cluster, fs?.fork?.family_id ?? state.fsId);
  if (!fs)
    return ['fs-command', 'fs-retention', 'treemap', 'fs-quotas', 'fs-mounts'].forEach(id => byId(id).replaceChildren());

  const hint = fs.mount_command.includes(' invite ')
    ? [el('p', "Run this on a server, and pass the invitation that it prints to 'curvefs mount' on the client.")] : [];
  show('fs-command', card(`Mount ${fs.name}`, ...hint, el('code.command', fs.mount_command)));
  show('fs-retention', placeholder(state.retention) ?? retentionCards(fs, state.retention, cluster.time));
  const crumbs = [fs, ...state.path].flatMap((step, depth) =>
    [el('button', {onclick: () => zoomTo(state.path.slice(0, depth))}, step.name), '/']);
  show('treemap', card(['Where the space is', el('span.crumbs', crumbs)],
                       placeholder(state.directory) ?? treemap(state.directory)));
  const limit = (used, most, format) => most ? [`${format(used)} of ${format(most)}`, meter(used, most)] : format(used);
  show('fs-quotas', card('Fullest quotas', placeholder(state.quotas) ?? (state.quotas.length === 0
    ? empty('No directory has a quota. Set one with ', el('code', 'curvefs quota set'), '.')
    : table([['Directory', q => q.path], ['Data', q => limit(q.used_bytes, q.bytes, bytes), 'tight'],
             ['Inodes', q => limit(q.used_inodes, q.inodes, count), 'tight']], state.quotas))));
  const mounts = cluster.clients.filter(client => client.fs === fs.name && isMount(client));
  show('fs-mounts', card('Mounts', mounts.length === 0 ? empty('This file system is not mounted.') : table([
    ['Host', c => c.host], ['Mount point', c => c.path, 'mono'],
    ['Ops/s', c => count(c.operations_per_second), 'number'],
  ], mounts)));
}

// ---- Clients and events

function renderClients(cluster) {
  const condition = c => c.store_error ? el('span.pill.error', {title: c.store_error}, 'store error')
    : c.silent_seconds > 15 ? pill('warning', `silent for ${duration(c.silent_seconds)}`) : pill('ok', 'active');
  const clients = [...cluster.clients].sort((a, b) => isMount(b) - isMount(a));
  show('client-list', card('Clients', cluster.clients_error ? empty(capitalized(cluster.clients_error))
    : !cluster.leader ? withoutLeader()
    : clients.length === 0 ? empty('No client is connected. Mount a file system with ', el('code', 'curvefs mount'), '.')
    : table([
      ['Client', c => [el('div', isMount(c) ? `${c.host}:${c.path}` : c.path),
        el('div.muted.mono', [c.id, c.address, c.pid && `pid ${c.pid}`, c.version].filter(Boolean).join(' · '))]],
      ['File system', c => c.fs], ['State', condition],
      ['Ops/s', c => count(c.operations_per_second), 'number'],
      ['Read', c => rate(c.read_bytes_per_second), 'number'],
      ['Write', c => rate(c.written_bytes_per_second), 'number'],
      ['Open files', c => count(c.open_files), 'number'], ['Locks', c => count(c.locks), 'number'],
      ['Delegations', c => count(c.delegations), 'number'],
      ['', c => isMount(c) && el('button', {'data-evict': c.id, onclick: () => evict(c)}, 'Evict'), 'number'],
    ], clients)));
  show('cache-groups', el('div.stack', cluster.cache_groups.map(group => card(
    [`Cache group ${group.name} of ${group.fs}`, el('span.muted', plural(group.clients, 'client'),
      group.hit_ratio !== null && `, hit rate ${Math.round(100 * group.hit_ratio)}%`)],
    group.members.length === 0 ? empty('The group has no members.') : table([
      ['Member', m => [el('div', m.location), el('div.muted.mono', m.address)]],
      ['State', m => [pill(m.fault ? 'warning' : 'ok', m.state), el('div.muted', m.fault)]],
      ['Cached', m => [`${bytes(m.cached_bytes)} of ${bytes(m.capacity_bytes)}`], 'number'],
      ['Served', m => bytes(m.served_bytes), 'number'],
    ], group.members)))));
}

function renderEvents() {
  if (placeholder(state.events)) return show('event-list', placeholder(state.events));
  const filter = byId('event-filter').value.toLowerCase();
  const events = state.events.filter(e => `${e.kind} ${e.text} ${e.actor}`.toLowerCase().includes(filter)).reverse();
  show('event-list', events.length === 0 ? empty('No event matches.') : table([
    ['Time', e => utcTime(e.time), 'tight'],
    ['Kind', e => pill(e.warning ? 'warning' : 'unknown', e.kind)],
    ['Event', e => e.text], ['Requested by', e => el('span.muted', e.actor)],
  ], events));
}

// ---- Navigation and polling

const VIEWS = {overview: renderOverview, topology: renderTopology, filesystems: renderFileSystems,
               clients: renderClients, events: renderEvents};

function currentView() {
  const name = location.hash.slice(1).split('/')[0];
  return Object.hasOwn(VIEWS, name) ? name : 'overview';
}

function render() {
  const view = currentView();
  for (const name of Object.keys(VIEWS)) {
    byId(`${name}-view`).hidden = name !== view || !state.cluster;
    const link = document.querySelector(`nav a[href="#${name}"]`);
    if (name === view) link.setAttribute('aria-current', 'page');
    else link.removeAttribute('aria-current');
  }
  if (!state.cluster) return;
  const fsId = Number(location.hash.split('/')[1]) || state.fsId || state.cluster.file_systems[0]?.id || null;
  if (fsId !== state.fsId) Object.assign(state, {fsId, path: [], directory: null, quotas: null, retention: null});
  VIEWS[view](state.cluster);
}

// Loads what only the current view needs.
async function loadView() {
  const {fsId, path} = state, load = url => api(url).catch(error => error);
  if (currentView() === 'overview') state.samples = await api('history').catch(() => state.samples);
  if (currentView() === 'events') state.events = await load('events');
  if (currentView() === 'filesystems' && fsId) {
    const root = state.cluster.file_systems.find(fs => fs.id === fsId)?.fork?.root_inode ?? 1;
    const [directory, quotas, retention] = await Promise.all(
      [`directory?fs=${fsId}&inode=${path.at(-1)?.inode ?? root}`, `quotas?fs=${fsId}`, `retention?fs=${fsId}`].map(load));
    if (fsId === state.fsId && path === state.path) Object.assign(state, {directory, quotas, retention});
  }
  render();
}

async function refresh() {
  let failure = null;
  try {
    state.cluster = await api('cluster');
  } catch (error) {
    failure = error;
  }
  const locked = failure?.status === 401;
  const health = locked ? 'locked' : failure ? 'unreachable' : state.cluster.health;
  Object.assign(byId('health'), {className: `pill ${health}`, textContent: health});
  document.title = `CurveFS: ${health}`;
  document.querySelector('main').classList.toggle('stale', failure !== null);
  byId('error').hidden = !failure;
  if (failure) {
    show('error', el('div', failure.message, state.cluster && ' The page shows the last known state.',
                     locked && el('button', {onclick: () => askForToken().then(refresh)}, 'Enter the token')));
  }
  render();
  if (!failure) await loadView();
}

async function poll() {
  try {
    if (!document.hidden) await refresh();
  } finally {
    setTimeout(poll, POLL_MS);
  }
}

function applyTheme() {
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  document.documentElement.dataset.theme = localStorage.getItem('theme') ?? system;
  byId('theme').textContent = document.documentElement.dataset.theme === 'dark' ? 'Light' : 'Dark';
  createCharts();
  render();
}

// The token is in the fragment, which browsers never send, and is removed from the history.
function takeToken() {
  if (!location.hash.startsWith('#token=')) return;
  sessionStorage.setItem('token', location.hash.slice('#token='.length));
  history.replaceState(null, '', '#overview');
}

addEventListener('hashchange', () => {
  takeToken();
  scrollTo(0, 0);
  render();
  loadView();
});
for (const id of ['event-filter', 'fork-filter']) byId(id).addEventListener('input', render);
byId('theme').addEventListener('click', () => {
  localStorage.setItem('theme', document.documentElement.dataset.theme === 'dark' ? 'light' : 'dark');
  applyTheme();
});
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', applyTheme);
takeToken();
applyTheme();
poll();
