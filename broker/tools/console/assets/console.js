// The console's one script: live pages, searches that run on, records that open in place, and forms that show their command.
// The server makes all markup; this only moves it, and never parses a record or an offset.
// Without it every page still works.

/** Rows that a live tail keeps. */
const TAIL_ROWS_MAX = 200;
/** A rate needs two looks, so the first refresh comes early. */
const FIRST_REFRESH_MS = 1500;
const TYPING_PAUSE_MS = 200;
/** A refresh is given up after this time. Sorting many groups may take 20 s. */
const REFRESHED_WITHIN_MS = 30_000;
/** A page is out of date at this age, or when it has missed a refresh if those are rarer. */
const LIVE_FOR_MS = 10_000;
/** The same for a page that does not refresh itself. */
const STILL_FOR_MS = 30_000;

const content = document.getElementById('content');
const pause = document.getElementById('pause');
const stale = document.getElementById('stale');
const age = document.getElementById('age');
/** The page of this document. The address may be that of a record that is open in it. */
const ownPath = location.pathname;
/** When the content was asked for. By the time of day, because other clocks stop while a laptop sleeps. */
let askedAt = Date.now();
/** Why the last refresh has failed. */
let failure = '';
/** Ends the search that is running. */
let searching = new AbortController();

/**
 * Loads a page of the console. Throws the message of an error page.
 * @param {string} address
 * @param {boolean} isRefresh The user did not ask for it.
 * @param {AbortSignal} [signal]
 * @returns {Promise<Document>}
 */
async function load(address, isRefresh, signal) {
  const unanswered = () => Promise.reject(new Error('The console does not answer.'));
  const response = await fetch(address, { headers: isRefresh ? { 'x-refresh': '1' } : {}, signal }).catch(unanswered);
  if (response.redirected) {
    location.assign(`/login?${new URLSearchParams({ ended: '1', next: location.pathname + location.search })}`);
  }
  const page = new DOMParser().parseFromString(await response.text().catch(unanswered), 'text/html');
  if (!response.ok) throw new Error(page.querySelector('.notice.bad')?.textContent ?? response.statusText);
  return page;
}

/** @param {unknown} error */
function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}

/**
 * Makes a node equal to another with few changes, so that focus and scrolling stay. Forms keep what the user has typed.
 * @param {ChildNode} shown
 * @param {ChildNode} fresh
 */
function update(shown, fresh) {
  if (shown.isEqualNode(fresh)) return;
  if (!(shown instanceof Element && fresh instanceof Element) || shown.tagName !== fresh.tagName) {
    shown.replaceWith(fresh);
    return;
  }
  if (shown.tagName === 'FORM') return;
  for (const name of shown.getAttributeNames()) if (!fresh.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of fresh.attributes) shown.setAttribute(name, value);
  if (shown.hasAttribute('data-tail')) {
    const rows = shown.querySelector('tbody');
    rows?.prepend(...fresh.querySelectorAll('tbody > tr'));
    while (rows && rows.children.length > TAIL_ROWS_MAX) rows.lastElementChild?.remove();
    return;
  }
  const [old, wanted] = [[...shown.childNodes], [...fresh.childNodes]];
  wanted.forEach((node, place) => (place < old.length ? update(old[place], node) : shown.append(node)));
  old.slice(wanted.length).forEach((node) => node.remove());
}

/** @param {boolean} isRefresh */
async function reload(isRefresh) {
  if (!content || !stale) return;
  const [address, began] = [location.href, Date.now()];
  const [source, isErrorPage] = [content.querySelector('[data-tail]')?.getAttribute('data-tail') ?? address, 'failed' in content.dataset];
  try {
    const page = await load(source, isRefresh, AbortSignal.timeout(REFRESHED_WITHIN_MS));
    if (address !== location.href) return;
    if (isErrorPage) {
      // The page that works has another title and other buttons.
      delete content.dataset.refresh;
      location.reload();
      return;
    }
    for (const id of ['content', 'buttons']) {
      const [shown, fresh] = [document.getElementById(id), page.getElementById(id)];
      if (shown && fresh) update(shown, fresh);
    }
    [askedAt, failure] = [began, ''];
  } catch (error) {
    if (isErrorPage) content.querySelector('.notice')?.replaceChildren(messageOf(error));
    else failure = messageOf(error);
  }
  stale.textContent = `This page is out of date. ${failure}`;
  stale.hidden = !failure;
  showAge();
}

/** Whether the user has paused the page or is copying from it. */
const isHeld = () => Boolean(pause?.classList.contains('paused') || getSelection()?.toString());

/** Refreshes the page while somebody can see it. */
async function keepLive() {
  if (!document.hidden && !isHeld()) await reload(true);
  if (content?.dataset.refresh) setTimeout(keepLive, Number(content.dataset.refresh));
}

/** Says how old a page is that is no longer fresh, whatever the reason, and takes the green off it. */
function showAge() {
  // A form tells nothing of the cluster.
  if (!content || !age || document.getElementById('change')) return;
  const [ms, isErrorPage] = [Date.now() - askedAt, 'failed' in content.dataset];
  const isOld = Boolean(failure) || ms > (pause ? Math.max(LIVE_FOR_MS, 2 * Number(content.dataset.refresh)) : STILL_FOR_MS);
  const [unit, unitMs] = ms < 120_000 ? ['s', 1000] : ms < 7_200_000 ? ['min', 60_000] : ['h', 3_600_000];
  age.hidden = !isOld || isErrorPage;
  age.textContent = `${Math.floor(ms / unitMs)} ${unit} old`;
  document.body.classList.toggle('outdated', isOld || isErrorPage);
  const state = isErrorPage ? 'Trying again' : isOld ? 'Not live' : 'Live';
  const label = pause?.classList.contains('paused') ? 'Paused' : isOld && isHeld() ? 'Paused while text is selected' : state;
  if (pause && pause.textContent !== label) pause.textContent = label;
}

/**
 * Adds a step of a search to what the earlier ones have found. Its counts include theirs.
 * @param {Element} results
 * @param {Element} step
 */
function addStep(results, step) {
  const [notes, doubts, found, pager] = results.children;
  const [newNotes, newDoubts, newFound, newPager] = step.children;
  notes.append(...[...newNotes.children].filter((note) => ![...notes.children].some((old) => old.textContent === note.textContent)));
  update(doubts, newDoubts);
  const rows = found.querySelector('tbody');
  if (rows) rows.append(...newFound.querySelectorAll('tbody > tr'));
  else update(found, newFound);
  update(pager, newPager);
}

/** Follows Continue until the page is full, the search ends, or the user stops it. */
async function searchOn() {
  const results = document.querySelector('.results');
  if (!results || !stale || results.classList.contains('running')) return;
  searching = new AbortController();
  const { signal } = searching;
  results.classList.add('running');
  stale.hidden = true;
  try {
    for (let next; (next = results.querySelector('.resume')) instanceof HTMLAnchorElement; ) {
      const address = new URL(next.href);
      address.searchParams.set('quick', '1');
      const step = (await load(address.href, false, signal)).querySelector('.results');
      if (!step) break;
      addStep(results, step);
    }
  } catch (error) {
    stale.textContent = `The search has stopped. ${messageOf(error)}`;
    stale.hidden = signal.aborted;
  }
  results.classList.remove('running');
  const resume = results.querySelector('.resume');
  if (signal.aborted && resume instanceof HTMLElement) resume.focus();
}

/** @param {boolean} isPaused */
function setPaused(isPaused) {
  pause?.classList.toggle('paused', isPaused);
  showAge();
}

/**
 * @param {Element} cell
 * @param {string} address The page of a record.
 */
async function showRecord(cell, address) {
  try {
    cell.replaceChildren((await load(address, false)).querySelector('.detail') ?? '');
  } catch (error) {
    cell.replaceChildren(Object.assign(document.createElement('p'), { className: 'notice bad', textContent: messageOf(error) }));
  }
}

/** @param {Element} row */
async function toggleRecord(row) {
  const link = row.querySelector('a');
  if (!link) return;
  const wasOpen = link.ariaExpanded === 'true';
  link.ariaExpanded = String(!wasOpen);
  if (wasOpen) {
    row.nextElementSibling?.remove();
    if (link.href === location.href) history.back();
    return;
  }
  // The address can be passed on, and Back leads to the list.
  history[location.pathname === ownPath ? 'pushState' : 'replaceState'](null, '', link.href);
  // A live tail would push it out of sight.
  setPaused(true);
  const below = Object.assign(document.createElement('tr'), { className: 'opened' });
  row.after(below);
  await showRecord(Object.assign(below.insertCell(), { colSpan: row.children.length }), link.href);
}

/** @param {Element} button */
async function copyCommand(button) {
  const code = button.previousElementSibling;
  if (!code) return;
  try {
    await navigator.clipboard.writeText(code.textContent ?? '');
    button.textContent = 'Copied';
  } catch {
    // Without TLS only localhost may use the clipboard.
    getSelection()?.selectAllChildren(code);
    button.textContent = 'Press Ctrl-C';
  }
  setTimeout(() => button.replaceChildren('Copy'), 2000);
}

/**
 * The fields of a form that are filled in, without passwords.
 * @param {HTMLFormElement} form
 */
function fieldsOf(form) {
  const filled = [...new FormData(form)].filter(([name, value]) => value && !form.querySelector(`[type=password][name="${name}"]`));
  return new URLSearchParams(filled.map(([name, value]) => [name, String(value)]));
}

/**
 * Calls back when the user has changed a form and pauses.
 * @param {string} selector
 * @param {(form: HTMLFormElement) => Promise<void>} react
 */
function whileTyping(selector, react) {
  const form = document.querySelector(selector);
  if (!(form instanceof HTMLFormElement)) return;
  let timer = 0;
  form.addEventListener('input', ({ target }) => {
    // These only confirm a preview, whose exact command must stay.
    if (target instanceof Element && target.matches('[name=confirm], [name=grows]')) return;
    clearTimeout(timer);
    timer = window.setTimeout(() => react(form), TYPING_PAUSE_MS);
  });
}

whileTyping('.instant', async (form) => {
  history.replaceState(null, '', `?${fieldsOf(form)}`);
  await reload(false);
});

whileTyping('#change', async (form) => {
  const body = fieldsOf(form);
  const asked = fetch(form.action, { method: 'POST', headers: { 'x-refresh': '1' }, body, redirect: 'error' });
  const line = await asked.then((response) => (response.ok ? response.text() : '')).catch(() => '');
  if (`${body}` === `${fieldsOf(form)}`) form.querySelector('.command code')?.replaceChildren(line || '# The command cannot be shown now.');
});

/**
 * Shows examples that fit the chosen menus, and applies a menu at once unless something is left to type.
 * @param {HTMLFormElement} form
 */
function guideSearch(form) {
  /** @type {Record<string, string>} */
  const examples = {
    offset: '42, or -10 from the end',
    time: '-15m or 2026-11-22 10:00',
    regex: '^order-\\d+$',
    json: 'customer.id=42 and total>10',
    key: 'the whole key',
  };
  // Short steps, which only this script would follow.
  form.append(Object.assign(document.createElement('input'), { type: 'hidden', name: 'quick', value: '1' }));
  const hint = () => {
    form.at.placeholder = examples[form.from.value] ?? '';
    form.q.placeholder = examples[form.match.value] ?? 'text, in any case';
  };
  hint();
  // With the keyboard, every step through a menu is a change.
  let isByPointer = false;
  form.addEventListener('pointerdown', () => (isByPointer = true));
  form.addEventListener('keydown', () => (isByPointer = false));
  form.addEventListener('change', ({ target }) => {
    hint();
    if (!isByPointer) return;
    if (target === form.from && form.at.placeholder) form.at.focus();
    else if ([form.from, form.view, form.isolation, form.keys, form.values].includes(target)) form.requestSubmit();
  });
}

document.addEventListener('click', async (event) => {
  const { target } = event;
  if (!(target instanceof Element) || event.ctrlKey || event.metaKey || event.shiftKey) return;
  const [row, cell] = [target.closest('.record'), target.closest('.opened > td')];
  if (target === pause) {
    setPaused(!target.classList.contains('paused'));
  } else if (target.matches('.stop')) {
    searching.abort();
  } else if (target.matches('.resume')) {
    event.preventDefault();
    await searchOn();
  } else if (target.matches('.copy')) {
    await copyCommand(target);
  } else if (row && (target.matches('a') || !getSelection()?.toString())) {
    event.preventDefault();
    await toggleRecord(row);
  } else if (cell && target instanceof HTMLAnchorElement && target.matches('.switch a')) {
    event.preventDefault();
    await showRecord(cell, target.href);
    [...cell.querySelectorAll('a')].find((link) => link.ariaCurrent)?.focus();
  }
});

document.addEventListener('keydown', (event) => {
  const { key, target } = event;
  const search = document.querySelector('[type=search]');
  if (key === '/' && search instanceof HTMLElement && target instanceof Element && !target.matches('input, select, textarea')) {
    event.preventDefault();
    search.focus();
  } else if (target instanceof SVGAElement && ['ArrowLeft', 'ArrowRight'].includes(key)) {
    const columns = [...document.querySelectorAll('.cells a')].filter((column) => column instanceof SVGAElement);
    columns[columns.indexOf(target) + (key === 'ArrowLeft' ? -1 : 1)]?.focus();
  }
});

/**
 * Writes out the browser's zone in a time such as `2026-11-22 10:00 local`, as it is on that day. The node may have another one.
 * @param {string} text
 */
function withZone(text) {
  return text.replace(/(\d{4}-\d\d-\d\d)(?:[Tt ](\d\d?:\d\d(?::[\d.]+)?))? *local/g, (whole, date, time = '00:00') => {
    const clock = time.replace(/^\d:/, '0$&');
    const ahead = -new Date(`${date}T${clock}`).getTimezoneOffset();
    const [hours, minutes] = [Math.abs(ahead) / 60, Math.abs(ahead) % 60].map((part) => String(Math.floor(part)).padStart(2, '0'));
    return Number.isNaN(ahead) ? whole : `${date}T${clock}${ahead < 0 ? '-' : '+'}${hours}:${minutes}`;
  });
}

document.addEventListener('formdata', ({ formData }) => {
  for (const name of ['at', 'position', 'offset', ...(formData.get('match') === 'json' ? ['q'] : [])]) {
    const text = formData.get(name);
    if (typeof text === 'string') formData.set(name, withZone(text));
  }
});

addEventListener('popstate', () => {
  if (location.pathname !== ownPath && !location.hash) location.reload();
});
document.addEventListener('visibilitychange', showAge);

// A second click must not produce a second record.
document.addEventListener('submit', (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement)) return;
  searching.abort();
  if (form.ariaBusy && form.method === 'post') event.preventDefault();
  form.ariaBusy = 'true';
});
addEventListener('pageshow', () => [...document.forms].forEach((form) => form.removeAttribute('aria-busy')));

const searchForm = document.forms.namedItem('search');
if (searchForm) guideSearch(searchForm);
if (document.querySelector('.resume')) searchOn();
setInterval(showAge, 1000);
showAge();
if (pause) {
  pause.hidden = false;
  setTimeout(keepLive, FIRST_REFRESH_MS);
}
