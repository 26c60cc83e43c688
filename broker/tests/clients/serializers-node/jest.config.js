// Runs the end-to-end tests in the package @confluentinc/schemaregistry, with one looser comparison (by-id.js).
// They expect localhost:8081 and localhost:9092.
'use strict';

/** @type {import('jest').Config} */
module.exports = {
  roots: ['<rootDir>/node_modules/@confluentinc/schemaregistry/dist/e2e'],
  testRegex: '\\.spec\\.js$',
  testPathIgnorePatterns: [],
  haste: { retainAllFiles: true },
  transform: {},
  moduleNameMapper: { '^@confluentinc/kafka-javascript$': '<rootDir>/transport.js' },
  setupFilesAfterEnv: ['<rootDir>/by-id.js'],
  testTimeout: 60000,
};
