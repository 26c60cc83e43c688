// Tries to change a standby in Chromium: `standby.js CHROMIUM ADDRESS`. ../../console/standby.rs has prepared the two sites.

import assert from 'node:assert/strict';
import { chromium } from 'playwright-core';

const [executablePath, baseURL] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath });
const page = await browser.newPage({ baseURL });
page.setDefaultTimeout(60_000);

/**
 * Fills a form in and sends it. The answer must be the refusal of a standby, without a preview.
 * @param {string} path
 * @param {Record<string, string>} fields
 */
async function isRefused(path, fields) {
  await page.goto(`/change/${path}`);
  for (const [name, value] of Object.entries(fields)) {
    const field = page.locator(`[name="${name}"]`);
    await (['mode', 'to'].includes(name) ? field.selectOption(value) : field.fill(value));
  }
  await Promise.all([page.waitForEvent('load'), page.locator('#change .actions button').first().click()]);
  const refusal = await page.locator('.notice.bad').allInnerTexts();
  assert.match(refusal.join(), /This cluster is a standby/, `${path}: ${await page.locator('main').innerText()}`);
  assert.doesNotMatch(refusal.join(), /may or may not/, path);
  assert.equal(await page.locator('.preview').count(), 0, path);
}

try {
  const pages = ['/', '/topics', '/topic?topic=orders', '/records?topic=orders', '/schemas', '/groups', '/group?group=shop', '/latency', '/access'];
  for (const path of [...pages, '/change/create-topic', '/nowhere', '/clients']) {
    await page.goto(path);
    assert.match(await page.locator('#standby').innerText(), /This is a standby/, path);
  }
  const clients = await page.locator('main').innerText();
  assert.match(clients, /coreline-import/);
  assert.doesNotMatch(clients, /storm|UNKNOWN_TOPIC/);

  await isRefused('create-topic', { topic: 'new' });
  await isRefused('delete-topic?topic=orders', { confirm: 'orders' });
  await isRefused('create-user', { user: 'eve', password: 'a long password', again: 'a long password' });
  await isRefused('set-quota', { 'client-id': 'app', value: '1000' });
  await isRefused('delete-group?group=shop', { confirm: 'shop' });
  await isRefused('set-setting?topic=orders&setting=retention.ms', { value: '30d' });
  await isRefused('grant', { user: 'eve', consume: 'orders' });
  await isRefused('acl-mode', { mode: 'report' });
  await isRefused('reset-group?group=shop', { to: 'earliest' });
  await isRefused('trim-topic?topic=orders', { offset: 'end' });
  await isRefused('produce?topic=orders', { value: 'three' });
} finally {
  await browser.close();
}
