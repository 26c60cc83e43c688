// Enters rules in Chromium that look right and would do nothing: `access.js CHROMIUM ADDRESS`. ../../console/denials.rs has prepared the broker.

import assert from 'node:assert/strict';
import { chromium } from 'playwright-core';

const [executablePath, baseURL] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath });
const page = await browser.newPage({ baseURL });
page.setDefaultTimeout(60_000);

/**
 * Opens a form, fills it in, presses a button, and returns the text of the next page.
 * @param {string} path
 * @param {Record<string, string>} fields
 * @param {string} button
 */
async function submit(path, fields, button) {
  await page.goto(path);
  for (const [name, value] of Object.entries(fields)) {
    const field = page.locator(`[name="${name}"]`);
    await (name === 'permission' ? field.selectOption(value) : field.fill(value));
  }
  return press(button);
}

/** @param {string} name */
async function press(name) {
  await Promise.all([page.waitForEvent('load'), page.getByRole('button', { name, exact: true }).click()]);
  return page.locator('body').innerText();
}

try {
  await submit('/login', { user: 'admin', password: 'password of admin' }, 'Log in');

  const denial = { user: 'bobby', permission: 'deny' };
  assert.match(await submit('/change/add-acl', { ...denial, name: 'orders ' }, 'Preview'), /"orders " begins or ends with a space/);
  assert.match(await submit('/change/add-acl', { ...denial, user: 'bobby ', name: 'orders' }, 'Preview'), /"bobby " begins or ends/);
  assert.match(await submit('/change/add-acl', { ...denial, user: 'Group:temps', name: 'orders' }, 'Preview'), /no login has groups/);
  assert.match(await submit('/change/create-user', { user: 'carol ', password: 'p', again: 'p' }, 'Create user'), /cannot begin or end/);
  assert.match(await submit('/change/grant', { user: 'bobby', produce: 'orders, payroll' }, 'Preview'), /an ACL has one name/);
  assert.doesNotMatch(await submit('/change/add-acl', { ...denial, name: 'orders' }, 'Preview'), /out of the console/);
  assert.match(await press('Add ACL'), /Add ACL: done/);

  for (const user of ['User:bobby', '*', 'bobby ']) {
    assert.match(await submit('/change/set-quota', { user, value: '1000' }, 'Set quota'), /would limit nobody/);
  }
  assert.match(await submit('/change/set-quota', { user: 'bobby', value: '1000' }, 'Set quota'), /user=bobby: changed/);

  const preview = await submit('/change/add-acl', { ...denial, user: '*', name: 'orders', host: '192.0.2.1' }, 'Preview');
  assert.match(preview, /192\.0\.2\.1 shuts everybody but super\.users out of the console/);
  assert.deepEqual(await page.locator('.preview td').allTextContents(), ['User:*', 'deny', 'read', 'topic', 'orders', '192.0.2.1']);
} finally {
  await browser.close();
}
