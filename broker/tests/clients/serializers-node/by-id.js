// A schema that is read by its id comes with its subject, version and GUID. The package's tests compare it with what they have
// registered, which has none of these, so such a comparison leaves them out.
'use strict';

const { expect } = require('@jest/globals');

/** @param {unknown} value @returns {value is Record<string, unknown>} */
function isSchema(value) {
  return typeof value === 'object' && value !== null && 'schema' in value;
}

expect.addEqualityTesters([
  function (served, registered) {
    if (!isSchema(served) || !isSchema(registered) || 'subject' in registered) {
      return undefined;
    }
    const { subject, version, guid, ...rest } = served;
    return subject && version && guid ? this.equals(rest, registered) : undefined;
  },
]);
