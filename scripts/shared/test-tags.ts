/** The tags that move a test to a slower tier. A tag is part of the name of a test or its group. */

/** `npm test` leaves out these tests, and the tier "sweeps" runs them. */
export const slowTag = "[slow]";

/** These tests in tests/long run only with `--soak`. */
export const soakTag = "[soak]";

/** Returns the flag that makes `bun test` leave out the tests that have a tag. */
export const withoutTag = (tag: typeof slowTag | typeof soakTag): string =>
  `--test-name-pattern=^(?![^]*${RegExp.escape(tag)})`;
