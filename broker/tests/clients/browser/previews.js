// Checks in Chromium that the console carries out what it has shown: `previews.js CHROMIUM ADDRESS CORELINE BROKERS CASE`.
// ../../console/previews.rs starts a broker for each case.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFile } from 'node:fs/promises';
import { chromium } from 'playwright-core';

const [executablePath, baseURL, program, brokers, name] = process.argv.slice(2);
const [MINUTE, HOUR] = [60_000, 3_600_000];

const browser = await chromium.launch({ executablePath });
// Nine hours ahead of UTC. The node is in another zone.
const page = await browser.newPage({ baseURL, timezoneId: 'Asia/Tokyo' });
page.setDefaultTimeout(60_000);

/** @param {string} text */
const sees = (text) => page.getByText(text).first().waitFor();
/** @param {string} label */
const field = (label) => page.getByLabel(label, { exact: true });
/** @param {string} name */
const submit = (name) => Promise.all([page.waitForEvent('load'), page.getByRole('button', { name, exact: true }).click()]);
/** The column Afterwards of the preview. */
const afterwards = async () => (await page.locator('.preview td:nth-child(4)').allTextContents()).map(Number);
const listed = async () => (await page.locator('.record td:nth-child(3)').allTextContents()).map(Number);

/**
 * @param {string} line
 * @param {string} [input]
 */
const run = (line, input) => execFileSync(program, [...line.split(' '), '-b', brokers], { input, encoding: 'utf8', stdio: 'pipe' });
/**
 * One field of each row that a command prints.
 * @param {string} line
 * @param {string} key
 * @returns {number[]}
 */
const column = (line, key) => JSON.parse(run(`${line} --json`)).map((/** @type {Record<string, number>} */ row) => row[key]);
const starts = () => column('topic trim t -o earliest --dry-run', 'before');

/**
 * @param {number} count
 * @param {(n: number) => number} timeOf
 * @param {number} [partition]
 */
function produce(count, timeOf = () => Date.now(), partition = 0) {
  const lines = Array.from({ length: count }, (_, n) => `${JSON.stringify({ key: 'k', value: 'v', timestamp: timeOf(n) })}\n`);
  run(`produce t -f json -p ${partition}`, lines.join(''));
}

/** Ten records a second, for the ten minutes around the time `-30m`. */
function produceAroundHalfAnHourAgo() {
  const first = Date.now() - 31 * MINUTE;
  produce(6000, (n) => first + 100 * n);
}

/**
 * Waits until `-30m` means a later offset than this one.
 * @param {number} offset
 */
async function timePasses(offset) {
  while (column('topic trim t -o @-30m --dry-run', 'start')[0] <= offset) await page.waitForTimeout(100);
}

/** The offsets in the file of Download all. */
async function downloadAll() {
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('link', { name: 'Download all' }).click()]);
  return (await readFile(await download.path(), 'utf8')).trim().split('\n').map((line) => JSON.parse(line).offset);
}

/** @param {string} button */
async function confirm(button) {
  await field('Type t to confirm').fill('t');
  await submit(button);
}

/** @param {string} position */
async function previewTrim(position) {
  await page.goto('/change/trim-topic?topic=t');
  await field('Delete before').fill(position);
  await submit('Preview');
}

/**
 * @param {string} setting
 * @param {string} value
 */
async function addSetting(setting, value) {
  await page.goto('/change/add-setting?topic=t');
  await field('Setting').fill(setting);
  await field('Value').fill(value);
  await submit('Add setting');
}

function createAnew() {
  run('topic delete t');
  run('topic create t -p 1');
  produce(80);
}

/**
 * Whether the link with this name can be reached without scrolling sideways.
 * @param {string} name
 */
async function fitsOnPhone(name) {
  await page.setViewportSize({ width: 360, height: 800 });
  const box = await page.getByRole('link', { name, exact: true }).first().boundingBox();
  return box !== null && box.x >= 0 && box.x + box.width <= 360;
}

/** @type {Record<string, () => Promise<void>>} */
const cases = {
  async reset() {
    run('topic create t -p 1');
    produceAroundHalfAnHourAgo();
    for (const [group, kind] of [['g', ''], ['queue', ' --share']]) {
      run(`group reset ${group} -t t -o earliest --execute${kind}`);
      await page.goto(`/change/reset-group?group=${group}`);
      await field('Move to').selectOption('time');
      await field('Offset, time or number').fill('-30m');
      await submit('Preview');
      const shown = await afterwards();
      await timePasses(shown[0]);
      await submit('Reset offsets');
      await sees('Reset offsets: done');
      assert.deepEqual(column(`group reset ${group} --shift 0`, 'before'), shown);
    }
  },

  async trim() {
    run('topic create t -p 2');
    produce(200);
    produce(130, undefined, 1);
    for (const [position, wanted] of /** @type {const} */ ([['-100', [100, 30]], ['end', [400, 130]]])) {
      await previewTrim(position);
      assert.deepEqual(await afterwards(), wanted);
      produce(200);
      await confirm('Trim topic');
      await sees('Trim topic: done');
      assert.deepEqual(starts(), wanted);
    }
    // Somebody else trims further meanwhile.
    await previewTrim('-100');
    run('topic trim t -o 550 -p 0');
    await confirm('Trim topic');
    await sees('no longer that of the last preview');
    assert.deepEqual(await afterwards(), [550, 130]);
  },

  async download() {
    run('topic create t -p 1');
    produceAroundHalfAnHourAgo();
    await page.goto('/records?topic=t&from=time&at=-30m');
    const [first] = await listed();
    await timePasses(first);
    const all = await downloadAll();
    assert.deepEqual([all[0], all.length], [first, 6000 - first]);
    await page.goto('/records?topic=t&from=offset&at=-120');
    produce(10);
    const last = await downloadAll();
    assert.deepEqual([last[0], last.length], [5880, 120]);
    await page.goto(`/records?topic=t&match=json&q=${encodeURIComponent('timestamp>-30m')}`);
    await sees('choose Time under Start');
  },

  async zone() {
    run('topic create t -p 1 -c retention.ms=-1');
    produce(48, (n) => Date.parse('2020-01-04T00:00Z') + n * HOUR);
    await previewTrim('@2020-01-05 09:00 local');
    await sees('The time is read as 2020-01-05 00:00:00.000 UTC.');
    await confirm('Trim topic');
    assert.deepEqual(starts(), [24]);
    await page.goto('/records?topic=t&from=time&at=0');
    await page.locator('[name=at]').fill('2020-01-05 12:00 local');
    await submit('Search');
    await sees('The time is read as 2020-01-05 03:00:00.000 UTC.');
    assert.equal((await listed())[0], 27);
    await previewTrim('@1015');
    await sees("'1015' is not a time");
    // No script has put the zone in.
    await page.goto('/records?topic=t&from=time&at=2020-01-05+local');
    await sees('does not know your time zone');
  },

  async disorder() {
    run('topic create t -p 1');
    const since = Date.now() - HOUR;
    const isOld = (/** @type {number} */ n) => n < 10 || n % 7 === 0;
    produce(200, (n) => (isOld(n) ? since - MINUTE : since + n));
    const wanted = [...Array(200).keys()].filter((n) => !isOld(n));
    await page.goto(`/records?topic=t&from=time&at=${since}`);
    assert.deepEqual(await listed(), wanted.slice(0, 50));
    assert.deepEqual(await downloadAll(), wanted);
  },

  async retention() {
    run('topic create t -p 1');
    produce(100);
    const retention = () => run('config get topic t retention.ms').trim();
    /** @param {string} value */
    const enter = async (value) => {
      await page.goto('/topic/settings?topic=t');
      await page.getByRole('row', { name: /^retention\.ms/ }).getByRole('link', { name: 'Edit' }).click();
      await field('Value').fill(value);
      await submit('Change setting');
    };
    await enter('3 days');
    await sees('retention.ms from 604800000 to 259200000');
    await enter('14');
    await sees('deletes up to 100 records');
    produce(200);
    await confirm('Change setting');
    await sees('deletes up to 300 records');
    assert.equal(retention(), '259200000');
    await confirm('Change setting');
    assert.equal(retention(), '14');
    assert.equal(await page.locator('.figures div', { hasText: 'Retention' }).locator('dd').textContent(), '14 ms');
  },

  async refusal() {
    run('topic create t -p 1 -c cleanup.policy=compact');
    produce(10);
    await previewTrim('end');
    await sees('its cleanup.policy is compact');
    assert.equal(await page.getByRole('button', { name: 'Trim topic' }).count(), 0);
    await page.goto('/topic/settings?topic=t');
    await page.getByRole('link', { name: 'Add setting' }).click();
    await field('Setting').fill('delete.protection.enable');
    await field('Value').fill('true');
    await submit('Add setting');
    await page.getByRole('row', { name: /^delete\.protection\.enable true/ }).waitFor();
    await previewTrim('end');
    await sees('it is protected');
  },

  async protection() {
    run('topic create t -p 1 -c delete.protection.enable=true');
    produce(500);
    for (const [setting, value] of [['retention.ms', '1m'], ['retention.ms', '6d'], ['cleanup.policy', 'compact']]) {
      await addSetting(setting, value);
      await sees('That topic is protected');
    }
    run('topic alter t --unset delete.protection.enable');
    run('topic alter t --set cleanup.policy=compact --set delete.protection.enable=true --execute');
    await addSetting('max.compaction.lag.ms', '1s');
    await sees('That topic is protected');
    await addSetting('max.message.bytes', '2MiB');
    await sees('t: changed');
  },

  async expiry() {
    run('topic create t -p 2 -c retention.ms=-1');
    produce(300, () => Date.now() - 48 * HOUR);
    // These expire in four and a half minutes.
    produce(200, () => Date.now() - 24 * HOUR + 4.5 * MINUTE, 1);
    await addSetting('retention.ms', '1d');
    await sees("up to 300 records of topic 't' at once, and up to 200 more as they expire in the next 5 minutes");
    produce(1, () => Date.now() - 48 * HOUR);
    await confirm('Add setting');
    await sees('no longer that of the last preview');
    await sees('up to 301 records');
    produce(1, () => Date.now() - 48 * HOUR);
    await page.getByLabel('Also delete the records').check();
    await confirm('Add setting');
    await sees('t: changed');
    while (starts()[0] === 0) await page.waitForTimeout(100);
    assert.deepEqual(starts(), [302, 0]);
    await page.goto('/topic/settings?topic=t');
    assert.ok((await fitsOnPhone('Edit')) && (await fitsOnPhone('Use default')));
  },

  async replacement() {
    run('config set broker all log.segment.delete.delay.ms=1h');
    run('topic create t -p 1');
    produce(10);
    createAnew();
    await page.goto('/topics/deleted');
    assert.match(await page.locator('tbody').innerText(), /\d B|KiB/);
    assert.ok(await fitsOnPhone('Undelete'));
    await page.getByRole('link', { name: 'Undelete' }).click();
    await sees('min, until');
    await page.getByLabel('Delete a topic that has the name now').check();
    await submit('Undelete topic');
    await sees("deletes the present topic 't' with up to 80 records (");
    await sees('brought back under another name for 60 min');
    assert.deepEqual(column('offsets get t', 'offset'), [80]);
    await confirm('Undelete topic');
    await sees('t: undeleted');
    assert.deepEqual(column('offsets get t', 'offset'), [10]);
  },

  async successor() {
    run('topic create t -p 1');
    produce(50);
    await previewTrim('end');
    createAnew();
    await confirm('Trim topic');
    await sees('a topic was deleted or created anew');
    assert.deepEqual([await afterwards(), starts()], [[80], [0]]);

    await page.goto('/change/delete-topic?topic=t');
    createAnew();
    await confirm('Delete topic');
    await sees('was deleted and created anew');

    await page.goto('/records?topic=t');
    const links = await page.locator('.pager a, .record a').evaluateAll((all) => all.map((link) => link.getAttribute('href') ?? ''));
    createAnew();
    assert.ok(links.some((link) => link.startsWith('/records/download')));
    for (const link of [links[0], ...links.slice(50)]) assert.equal((await page.request.get(link)).status(), 409, link);
  },

  async many() {
    run('topic create t -p 60');
    run('produce t --partitioner round-robin', 'x\n'.repeat(120));
    await previewTrim('end');
    await sees('the trim deletes up to 120 records in 60 partitions');
    assert.equal((await afterwards()).length, 60);
    await confirm('Trim topic');
    const command = await page.locator('.done .command code').innerText();
    produce(5);
    execFileSync('sh', ['-c', `${command.replace('| coreline', () => '| "$0"')} -b "$1"`, program, brokers], { stdio: 'pipe' });
    assert.deepEqual(starts(), Array(60).fill(2));
  },

  /** ../../console/clients.rs has prepared the broker. */
  async clients() {
    while (JSON.parse(run('client list --client till --connections --json')).clients.length > 0) await page.waitForTimeout(100);
    await page.goto('/clients');
    assert.match(await page.locator('tr', { hasText: 'till' }).innerText(), /alice at/);
    assert.match(await page.locator('tr', { hasText: 'stranger' }).innerText(), /\(not logged in\) at/);
    await page.getByRole('link', { name: 'till' }).click();
    await sees('This client has no open connection');
    assert.match(await page.locator('tbody').innerText(), /till.*alice at/s);
    await page.goto('/schemas');
    await sees('coreline schema register');
    await page.goto('/change/set-quota?user=alicee&value=1000');
    await submit('Set quota');
    await sees('there is no user alicee');
    await page.goto('/access/check?user=alice&operation=read&resource=topic&name=t+');
    await sees('begins or ends with a space');
  },
};

try {
  await cases[name]();
} catch (error) {
  console.log(page.url(), (await page.locator('body').innerText()).slice(0, 1500));
  throw error;
} finally {
  await browser.close();
}
