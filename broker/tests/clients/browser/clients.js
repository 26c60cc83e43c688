// Looks for clients in Chromium: `clients.js CHROMIUM ADDRESS`. ../../console/clients.rs has prepared the broker.

import assert from 'node:assert/strict';
import { chromium } from 'playwright-core';

const [executablePath, baseURL] = process.argv.slice(2);
const MARKUP = '<img src=x onerror=alert(1)>';
const browser = await chromium.launch({ executablePath });
const page = await browser.newPage({ baseURL });
page.setDefaultTimeout(60_000);
/** @type {string[]} */
const faults = [];
page.on('pageerror', (error) => faults.push(String(error)));
page.on('console', (line) => line.type() !== 'error' || faults.push(line.text()));

/**
 * Clicks, and waits for the next page.
 * @param {'link' | 'button'} role
 * @param {string} name
 */
const follow = (role, name) => Promise.all([page.waitForEvent('load'), page.getByRole(role, { name, exact: true }).first().click()]);
const ids = () => page.locator('tbody td:first-child > a').allInnerTexts();

try {
  await page.goto('/');
  await follow('link', 'Clients');
  const mistake = page.locator('.notice', { hasText: 'sends a storm of Metadata requests' });
  assert.ok((await mistake.innerText()).startsWith(MARKUP));
  assert.match(await page.locator('tr', { hasText: MARKUP }).innerText(), /Last error: \w+ in Metadata for <img/);
  assert.equal(await page.locator('main img').count(), 0);
  assert.match(await page.locator('tr', { hasText: 'shop' }).innerText(), /gone \d+ (s|min) ago.*orders/s);
  const folder = process.env.CORELINE_SCREENSHOTS;
  if (folder) await page.screenshot({ path: `${folder}/clients-light.png`, fullPage: true });

  await follow('link', 'Errors');
  assert.equal((await ids())[0], MARKUP);
  await follow('link', 'Client');
  assert.deepEqual((await ids()).slice(-2), ['shop', 'tracker']);

  await page.getByLabel('Topic', { exact: true }).fill('orders');
  await follow('button', 'Filter');
  assert.deepEqual(await ids(), ['shop']);
  assert.equal(await page.locator('.command code').innerText(), 'coreline client list --sort name --topic orders');
  await follow('link', 'Show all');

  await follow('link', MARKUP);
  assert.deepEqual(await ids(), [MARKUP]);
  assert.match(await page.locator('tbody').innerText(), /ANONYMOUS at 127\.0\.0\.1:\d+.*node 1, shard 0/s);

  await page.setViewportSize({ width: 390, height: 800 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
  assert.deepEqual(faults, []);
} finally {
  await browser.close();
}
