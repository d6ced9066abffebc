/** Pins the text of every field of a node's status, which other releases and users' scripts read. */
import { expect, test } from "bun:test";
import { fullStatus, rowNames, shortStatus } from "../../../src/protocol/status.ts";

/** No real node reports all of these fields at once. */
const everyField =
  `(node 2 (role leader) (term 3) (voted-for none) (leader 2) (commit 40) (durable 41)
  (log (first 5) (last 42))
  (members (voters 1 2) (outgoing 2 3) (learners 4)
    (member-info (1 none none) (4 "db:4" "00000000abcd")) (former 7))
  (changing (index 17)) (followers (1 (match 7) (next 9) (mode probing) (in-flight 1)))
  (silent-followers 3) (addresses (1 "db:1") (2 "db:2")) (unheard 3 4) (secrets "a" "b")
  (cluster-id "0000000000c1") (advertises "db:2") (initial-members 1 2 3) (bootstraps-alone)
  (release "1.2.3") (supported-level 9) (level 8) (level-is-settled) (applied 39)
  (missing 6) (store (revision 30) (keys 20) (sessions 2) (hash "029ee390") (leases 1))
  (identity (id "3a49d641e96c") (parent "2087bf453e35") (unnamed-until 1) (restore "mark"))
  (awaits-restore) (journal (position 900) (durable 800)) (snapshot (last 4 1) (bytes 99))
  (taking-snapshot (last 38)) (receiving-snapshot (last 50 3) (bytes 70) (received 60))
  (loading-snapshot (last 51 3) (bytes 71) (loaded 61))
  (sending-snapshot (to 1) (last 4)) (sending-snapshot (to 3) (last 4))
  (waiting (writes 1) (reads 2) (messages 3) (log-window (size-us 40000) (used-us 5)))
  (origin restored 1798600000000) (restored-by-operator) (member-history (1 "db:1"))
  (caches (bytes 10) (entries 2) (evictions 1))
  (window-counters (bytes 9) (counters 3) (evictions 4)) (reserved-keys 3) (offers-backup)
  (watches (watchers 4) (first 2) (filters 5) (kept-bytes 6))
  (space (used 100) (quota (memory 900) (disk 800)) (capacity (memory 1200) (disk 1100) (surcharge 9))
    (dropped-job-data 2)
    (breakdown (stored 80) (index 20) (droppable 8) (droppable-index 4) (savings 3))
    (earlier-capacity 700))
  (fallback-capacity (memory 2000) (disk 1900)) (client-urls (1 "http://a" "http://b"))
  (clocks (1 -3500) (2 0)) (clock-jump -3600000 5000 1) (backup (revision 28) (age-ms 2500))
  (limits (leases (used 90) (max 100) (top (name "host db") (used 89))))
  (held-back (client (name "host c")))
  (lost-commits (1 (leader 2) (commit 57))) (slow-followers (3 100 200))
  (election-timer (due-ms 700) (max-ms 300)) (counters (leader-changes 2)) (disk full) (removed)
  (catching-up) (slows-writes snapshot 3) (reply-bytes 4096) (unconfirmed-by 1) (rejected-by 3)
  (gateway-problems "no port"))`.replaceAll(/\s+/g, " ");

test("a status with every field is formatted as it was parsed", () => {
  expect(fullStatus.format(fullStatus.parse(everyField))).toBe(everyField);
});

test("the pinned status has every row", () => {
  const [full, empty] = [everyField, "(node 1)"].map((text) => fullStatus.parse(text));
  expect(rowNames.filter((row) => Bun.deepEquals(full[row], empty[row]))).toEqual([]);
});

test("the short status has only the fields that clients poll", () => {
  expect(shortStatus.format({ ...fullStatus.parse(everyField), role: undefined })).toBe(
    '(node 2 (addresses (1 "db:1") (2 "db:2")) (unheard 3 4) (release "1.2.3") ' +
      "(supported-level 9) (level 8) (level-is-settled) " +
      '(store (revision 30) (keys 20) (sessions 2) (hash "029ee390") (leases 1)) ' +
      '(identity (id "3a49d641e96c") (parent "2087bf453e35") (unnamed-until 1) (restore "mark")) ' +
      "(awaits-restore) (slows-writes snapshot 3) (reply-bytes 4096))",
  );
});

test("fields from a later release are ignored at every depth", () => {
  // Appends an unknown field to each list that ends with another list.
  const later = everyField.replaceAll(/(?<=\))\)/g, " (later (nested 1)))");
  expect(fullStatus.parse(later)).toEqual(fullStatus.parse(everyField));
});

test("no top-level field is required, because an earlier release may lack it", () => {
  expect(fullStatus.parse("(node 2)")).toMatchObject({ id: 2, leader: null, addresses: [] });
});
