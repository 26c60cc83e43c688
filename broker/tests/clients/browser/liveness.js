// Checks in Chromium that the console never looks more alive than it is: `liveness.js CHROMIUM ADDRESS CORELINE BROKERS CASE PID ...`.
// ../../console/liveness.rs starts the nodes. PID is the one that the case pauses or kills.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { chromium } from 'playwright-core';

/** @typedef {import('playwright-core').Page} Page */

const [executablePath, baseURL, program, brokers, name, pid, victim, drained, restartFile] = process.argv.slice(2);
/** Nodes count requests in intervals of this length. */
const INTERVAL_MS = 5000;

const browser = await chromium.launch({ executablePath });
const context = await browser.newContext({ baseURL });
context.setDefaultTimeout(120_000);

/** @param {string} line */
const run = (line) => execFileSync(program, [...line.split(' '), '-b', brokers], { encoding: 'utf8', stdio: 'pipe' });
/** @param {NodeJS.Signals} signal */
const send = (signal) => process.kill(Number(pid), signal);
/**
 * @param {Page} page
 * @param {string | RegExp} text
 */
const sees = (page, text) => page.getByText(text).first().waitFor();
/**
 * @param {Page} page
 * @param {string} name
 */
const button = (page, name) => page.getByRole('button', { name, exact: true });
/** @param {Page} page */
const colour = (page) => page.locator('.verdict h2').first().evaluate((title) => getComputedStyle(title).color);
/** @param {() => boolean} holds */
async function until(holds) {
  while (!holds()) await new Promise((resolve) => setTimeout(resolve, 100));
}

/** @param {string} path */
async function open(path) {
  const page = await context.newPage();
  await page.goto(path);
  return page;
}

/**
 * With CORELINE_SCREENSHOTS=DIR, saves the page.
 * @param {Page} page
 * @param {string} name
 */
async function save(page, name) {
  if (process.env.CORELINE_SCREENSHOTS) await page.screenshot({ path: `${process.env.CORELINE_SCREENSHOTS}/${name}.png` });
}

async function age() {
  await context.clock.install();
  const page = await open('/');
  await sees(page, 'The cluster is healthy');
  await button(page, 'Live').waitFor();
  const green = await colour(page);
  const looksOld = async (/** @type {string} */ label) => {
    await context.clock.fastForward(20_000);
    await button(page, label).waitFor();
    assert.match(await page.locator('#age:visible').innerText(), /^\d+ (s|min) old$/);
    assert.notEqual(await colour(page), green);
  };
  const recovers = async () => {
    await context.clock.fastForward(5000);
    await button(page, 'Live').waitFor();
    assert.deepEqual([await colour(page), await page.locator('#age').isVisible()], [green, false]);
  };

  send('SIGSTOP');
  await looksOld('Not live');
  await context.clock.fastForward(60_000);
  await sees(page, 'This page is out of date. The console does not answer.');
  await save(page, 'frozen');
  send('SIGCONT');
  await recovers();

  await page.locator('.verdict h2').selectText();
  await looksOld('Paused while text is selected');
  await page.evaluate(() => getSelection()?.removeAllRanges());
  await recovers();

  await page.goto('/access');
  await context.clock.fastForward(180_000);
  await sees(page, /^\d min old$/);
}

async function pause() {
  run('consume t -e');
  // The pause lies in a later interval than any fetch.
  const quiet = (Math.floor(Date.now() / INTERVAL_MS) + 1) * INTERVAL_MS + 500;
  await until(() => Date.now() > quiet);
  send('SIGSTOP');
  const over = Date.now() + 1000;
  await until(() => Date.now() > over);
  send('SIGCONT');
  await until(() => run('cluster latency --json').includes('a signal had stopped its process'));
  const page = await open('/latency?api=fetch');
  await save(page, 'latency');
  assert.doesNotMatch(await page.locator('.verdict').innerText(), /signal|SIGSTOP/);
}

async function loss() {
  const overview = await open(`/change/drain-node?node=${drained}`);
  await button(overview, 'Drain node').click();
  await sees(overview, `Node ${drained} is safe to stop`);
  const verdict = overview.locator('.verdict', { hasText: 'is safe to stop' });
  const outdated = await verdict.evaluate((shown) => {
    document.body.classList.add('outdated');
    return shown instanceof HTMLElement ? shown.innerText + getComputedStyle(shown, '::before').content : '';
  });
  assert.match(outdated, /^"This page is out of date/);
  const [balance, groups] = [await open('/balance'), await open('/groups?sort=lag')];
  const state = balance.locator('tr', { hasText: `Node ${victim}` }).locator('.badge').first();
  await state.getByText('live').waitFor();
  await balance.locator('tr', { hasText: `Node ${drained}` }).getByText('drained').waitFor();
  await groups.locator('tr', { hasText: 'stuck' }).getByText('2 h').waitFor();

  send('SIGKILL');
  await sees(overview, `Do not stop node ${drained} yet`);
  assert.doesNotMatch(await overview.locator('main').innerText(), /safe to stop/);
  await state.getByText('fenced').waitFor();
  await sees(groups, `The lag is not known: 1 partition on node ${victim} without a leader`);
  assert.deepEqual((await groups.locator('tbody td').allInnerTexts()).slice(0, 4), ['stuck', 'Empty', 'not known', 'not known']);
  await Promise.all([save(overview, 'drained'), save(balance, 'balance'), save(groups, 'groups')]);
  await groups.goto('/group?group=stuck');
  await sees(groups, `on node ${victim} without a leader`);
  assert.match(await groups.locator('.figures').innerText(), /Behind by\s+not known/);
  await groups.goto(`/node/settings?node=${victim}`);
  await sees(groups, 'The node is down');
  await groups.goto('/records?topic=lone');
  await sees(groups, `on node ${victim} without a leader`);
  await sees(groups, 'No record could be read');
  await overview.reload();
  await sees(overview, `Do not stop node ${drained} yet`);
  await overview.locator('.finding', { hasText: 'is down' }).filter({ hasText: '. See' }).getByRole('link').first().click();
  await overview.locator('h3:target').waitFor();
  await save(overview, 'troubleshooting');

  const record = await open('/record?topic=lone&partition=0&offset=0');
  await sees(record, `The cluster lacks node ${victim}`);
  await button(record, 'Trying again').waitFor();
  await save(record, 'error');
  // One sample with the node down, and then none for hours.
  run('config set broker all balance.window.ms=1000');
  await until(() => run('cluster balance --status --json').includes('"down"'));
  run('config set broker all balance.window.ms=86400000');
  writeFileSync(restartFile, '');
  await state.getByText('live').waitFor();
  await record.getByRole('heading', { name: 'Record 0 of lone:0' }).waitFor();
}

try {
  await { age, pause, loss }[/** @type {'age' | 'pause' | 'loss'} */ (name)]();
} catch (error) {
  for (const page of context.pages()) console.log(page.url(), (await page.locator('body').innerText()).slice(0, 800));
  throw error;
} finally {
  await browser.close();
}
