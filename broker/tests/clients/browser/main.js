// Uses the console in Chromium as a person does: `main.js CHROMIUM ADDRESS`. ../../console/browser.rs has prepared the broker.
// A script error, a blocked resource, a dialog or a request to another host fails the run.
// With CORELINE_SCREENSHOTS=DIR it saves every page in light, dark and narrow.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { chromium } from 'playwright-core';

const [executablePath, baseURL] = process.argv.slice(2);
const MARKUP = '<img src=x onerror=alert(1)>';
const VALUE = `{"id":9223372036854775807,"note":"</pre>${MARKUP}"}`;

const browser = await chromium.launch({ executablePath });
const context = await browser.newContext({ baseURL });
context.setDefaultTimeout(60_000);
/** @type {string[]} */
const faults = [];
context.on('weberror', (error) => faults.push(String(error.error())));
context.on('dialog', (dialog) => dialog.dismiss().then(() => faults.push('a dialog has opened')));
context.on('request', (request) => request.url().startsWith(`${baseURL}/`) || faults.push(request.url()));
// The wrong turns below get 400 and 401.
context.on('console', (line) => line.type() !== 'error' || /status of 40[01]/.test(line.text()) || faults.push(line.text()));
const page = await context.newPage();

/** @param {string} text */
const sees = (text) => page.getByText(text).first().waitFor();
/** @param {string} label */
const field = (label) => page.getByLabel(label, { exact: true });

/**
 * Reaches a link or a button with Tab, and presses Enter.
 * @param {'link' | 'button'} role
 * @param {string} name
 */
async function press(role, name) {
  await page.getByRole(role, { name, exact: true }).first().waitFor();
  const isThere = (/** @type {string[]} */ [tag, text]) =>
    document.activeElement?.tagName === tag && document.activeElement.textContent === text;
  for (let tabs = 0; !(await page.evaluate(isThere, [role === 'link' ? 'A' : 'BUTTON', name])); tabs++) {
    assert.ok(tabs < 80, `Tab does not reach ${name}`);
    await page.keyboard.press('Tab');
  }
  await page.keyboard.press('Enter');
}

/**
 * The same, and waits for the next page.
 * @param {'link' | 'button'} role
 * @param {string} name
 */
const follow = (role, name) => Promise.all([page.waitForEvent('load'), press(role, name)]);

/**
 * Checks that the page fits a telephone and that its fields have labels.
 * @param {string} name
 */
async function look(name) {
  const folder = process.env.CORELINE_SCREENSHOTS;
  const save = async (/** @type {string} */ kind) => folder && page.screenshot({ path: `${folder}/${name}-${kind}.png`, fullPage: true });
  await page.setViewportSize({ width: 390, height: 800 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390, `${name} is too wide`);
  assert.equal(await page.locator(':is(input, select, textarea):not([type=hidden], [aria-label], label *)').count(), 0, name);
  await save('narrow');
  await page.setViewportSize({ width: 1280, height: 720 });
  for (const colorScheme of folder ? /** @type {const} */ (['dark', 'light']) : []) {
    await page.emulateMedia({ colorScheme });
    await save(colorScheme);
  }
}

async function logIn() {
  await page.goto('/topics');
  await field('User').fill('admin');
  await field('Password').fill('wrong');
  await follow('button', 'Log in');
  await sees('Wrong user or password.');
  await look('login');
  await field('Password').fill('password of admin');
  await follow('button', 'Log in');
  assert.equal(await page.evaluate(() => document.cookie), '');
}

async function createAndProduce() {
  await follow('link', 'Create topic');
  await field('Name').fill('orders');
  await field('Partitions').fill('many');
  await follow('button', 'Create topic');
  await sees("Partitions: 'many' is not a whole number");
  await field('Partitions').fill('3');
  await sees('coreline topic create orders --partitions 3');
  await look('create');
  await follow('button', 'Create topic');
  await sees('No records here');
  const tail = await context.newPage();
  await tail.goto('/records?topic=orders&from=live');
  await follow('link', 'Produce');
  await field('Key').fill(MARKUP);
  await page.locator('[name=value]').fill(VALUE);
  await page.locator('[name=headers]').fill(`${MARKUP}=${MARKUP}`);
  await follow('button', 'Produce record');
  await sees('at offset 0');
  await page.locator('.open').press('Enter');
  assert.equal(await page.locator('[data-part=Value]').textContent(), `{\n  "id": 9223372036854775807,\n  "note": "</pre>${MARKUP}"\n}`);
  assert.match(page.url(), /\/record\?topic=orders&partition=\d&offset=0&topic-id=[\w-]+$/);
  await look('record');
  await press('link', 'Hex');
  await sees('7b 22 69 64');
  const [download] = await Promise.all([page.waitForEvent('download'), press('link', 'Download value')]);
  assert.equal(await readFile(await download.path(), 'utf8'), VALUE);
  await tail.locator('.record').waitFor();
  await follow('link', 'Resend');
  await follow('button', 'Resend record');
  await tail.locator('.record').nth(1).waitFor();
  assert.deepEqual(await tail.locator('.record td:nth-child(3)').allTextContents(), ['1', '0']);
  await tail.close();
}

async function search() {
  await follow('link', 'Topics');
  await look('topics');
  await page.keyboard.type('/EVE');
  await page.getByRole('link', { name: 'orders' }).waitFor({ state: 'detached' });
  await follow('link', 'events');
  assert.equal(await page.locator('.value').first().textContent(), '\\xff\\x00<b>');
  await field('Match').selectOption('json');
  await field('Search for').fill('n=7');
  await follow('button', 'Search');
  assert.deepEqual(await page.locator('.value').allTextContents(), ['{"n":7}']);
  const list = page.url();
  await page.locator('.open').click();
  await page.locator('.open').click();
  await page.waitForURL(list);
}

async function searchOnAndStop() {
  await page.goto('/records?topic=logs&from=offset&at=999');
  await field('Start').selectOption('oldest');
  // The second step never ends, so that Stop cannot come too late.
  await page.route(/sofar=/, () => {}, { times: 1 });
  await field('Look in').selectOption('key');
  await field('Search for').fill('needle');
  await follow('button', 'Search');
  await page.getByRole('button', { name: 'Stop' }).waitFor();
  await look('searching');
  await page.getByRole('button', { name: 'Stop' }).click();
  await sees('stopped after');
  assert.equal(await page.locator('.record').count(), 1);
  await page.getByRole('link', { name: 'Continue' }).press('Enter');
  await sees('2 records found after reading 101 records');
  assert.deepEqual(await page.locator('.record td:nth-child(3)').allTextContents(), ['0', '100']);
  assert.match((await page.getByRole('link', { name: 'CSV', exact: true }).getAttribute('href')) ?? '', /list=0.0_0.100/);
}

async function readSchemas() {
  await page.goto('/records?topic=sales');
  assert.deepEqual(await page.locator('.record .key').allTextContents(), ['43', '42']);
  assert.equal(await page.locator('.value').last().textContent(), '{"id":500,"city":{"name":"<b>ü"}}');
  await page.locator('.open').first().click();
  await sees('Not decoded: schema id 999');
  await page.locator('.open').last().click();
  await sees('Avro, schema id 2');
  await look('decoded');
  await follow('link', 'schema id 2');
  await look('schema');
  await follow('link', 'Version 2');
  await follow('link', 'Changes');
  assert.ok((await page.locator('ins').allTextContents()).join('').includes(MARKUP));
  await look('changes');
  await follow('link', 'city');
  await sees('Referenced by');
  await follow('link', 'Schemas');
  await follow('link', 'Versions');
  assert.deepEqual(await page.locator('td.name').allTextContents(), ['sales-value', 'city']);
  await look('schemas');
}

async function sortAndVisitNode() {
  await follow('link', 'Topics');
  await follow('link', 'Topic');
  await page.keyboard.type('/s');
  await page.waitForURL(/q=s&sort=name&order=down/);
  await page.locator('td.name', { hasText: 'late' }).waitFor({ state: 'detached' });
  assert.deepEqual(await page.locator('td.name').allTextContents(), ['sales', 'orders', 'logs', 'events']);
  await page.goto('/topic/traffic?topic=logs');
  await look('traffic');
  await follow('link', 'Overview');
  await follow('link', 'Node 1');
  await sees('Cluster id');
  await look('node');
  await follow('link', 'Settings');
  await field('Filter settings').fill('super.users');
  await page.getByText('authorization.mode').waitFor({ state: 'detached' });
  await sees('User:ANONYMOUS');
  await look('node-settings');
}

async function resetAndDelete() {
  await follow('link', 'Groups');
  await follow('link', MARKUP);
  await look('group');
  await follow('link', 'Reset offsets');
  await field('Move to').selectOption('offset');
  await field('Offset, time or number').fill('100');
  await follow('button', 'Preview');
  assert.deepEqual(await page.locator('.preview td').allTextContents(), ['events', '0', '0', '100', '21']);
  await look('reset');
  await follow('button', 'Reset offsets');
  await sees('Reset offsets: done');
  await page.goto('/topic/settings?topic=orders');
  await look('settings');
  await follow('link', 'Delete');
  for (const [typed, answer] of [['order', 'Nothing was changed'], ['orders', 'orders: deleted']]) {
    await field('Type orders to confirm').fill(typed);
    await follow('button', 'Delete topic');
    await sees(answer);
  }
}

async function undelete() {
  await page.goto('/change/delete-topic?topic=sales');
  await field('Type sales to confirm').fill('sales');
  await follow('button', 'Delete topic');
  assert.match(await page.locator('.command code').innerText(), /^coreline topic undelete sales --id[ =]\S+$/);
  await look('undo');
  await follow('link', 'Undo');
  await follow('button', 'Undelete topic');
  await sees('sales: undeleted');
  await page.goto('/change/delete-topic?topic=sales');
  await field('Type sales to confirm').fill('sales');
  await follow('button', 'Delete topic');
  await follow('link', 'Deleted topics');
  await look('deleted');
  await page.goto('/topics/deleted?q=sales');
  await follow('link', 'Undelete');
  await field('New name').fill('takings');
  await follow('button', 'Undelete topic');
  await sees('sales: undeleted as takings');
}

async function explainLatency() {
  await follow('link', 'Latency');
  assert.match((await page.locator('.verdict h2').textContent()) ?? '', /device_write/);
  await look('latency');
  await page.locator('.cells [tabindex="0"]').press('Enter');
  await sees('--last 5s');
  await field('Topic').fill('events');
  await follow('button', 'Filter');
  await sees('--topic events');
  assert.ok((await page.locator('td.name:nth-child(4)').allTextContents()).every((place) => place === 'events:0'));
  await look('latency-of-topic');
}

async function explainRecord() {
  await page.goto('/records?topic=events');
  await page.locator('.open').first().press('Enter');
  await page.getByRole('link', { name: 'Why was it late?' }).press('Enter');
  const said = page.locator('.opened').getByLabel('Where its time went');
  assert.match((await said.textContent()) ?? '', /events:0@\d+ waited .* for the disk of node 1.*device_write/);
  await page.goto('/record?topic=late&partition=0&offset=0');
  await follow('link', 'Why was it late?');
  await sees(`client '${MARKUP}'`);
  await sees('coreline explain');
  await look('explanation');
}

try {
  for (const step of [logIn, createAndProduce, search, searchOnAndStop, readSchemas, sortAndVisitNode, resetAndDelete, undelete, explainLatency, explainRecord]) {
    await step();
  }
  await page.goto('/access/acls');
  await look('access');
  await follow('link', 'Overview');
  await sees('The cluster is healthy');
  await look('overview');
  await follow('button', 'Log out');
  await field('Password').waitFor();
  assert.deepEqual(faults, []);
} catch (error) {
  console.log(page.url(), faults, (await page.locator('body').innerText()).slice(0, 1000));
  throw error;
} finally {
  await browser.close();
}
