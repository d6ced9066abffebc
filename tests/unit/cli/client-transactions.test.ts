/** Tests `client incr`, `client mput` and `client txn`. */
import { describe, expect, test } from "bun:test";
import { client, clusterWith, FakeCluster } from "./client-support.ts";

describe("incr", () => {
  test("prints the new value as text and JSON", async () => {
    const cluster = new FakeCluster();
    const text = await client(["incr", "visits"], { cluster });
    expect(text.stdout).toBe("ok  visits = 1  (revision 2, 1.9 ms)\n");
    const json = await client(["incr", "visits", "5", "--json"], { cluster });
    expect(json.stdout).toBe('{"ok":true,"key":"visits","value":6,"revision":3,"ms":1.9}\n');
    const less = await client(["incr", "visits", "-7", "--json"], { cluster });
    expect(JSON.parse(less.stdout)).toMatchObject({ value: -1 });
  });

  test("exits with 1 if the value is not an integer or the result is out of range", async () => {
    const cluster = await clusterWith({ color: "blue", most: "9007199254740991" });
    const { exit, error } = await client(["incr", "color", "--json"], { cluster });
    expect({ exit, error }).toMatchObject({
      exit: 1,
      error: { code: "not-an-integer", applied: "no" },
    });
    const over = await client(["incr", "most", "--json"], { cluster });
    expect(over.error).toMatchObject({ code: "out-of-range", exitCode: 1 });
  });

  test("rejects an increment that is not an integer or is too large", async () => {
    for (const by of ["1.5", "many", "281474976710656", ""]) {
      expect((await client(["incr", "k", by])).exit).toBe(2);
    }
  });
});

describe("mput", () => {
  test("writes all keys at the same revision", async () => {
    const cluster = new FakeCluster();
    const { stdout } = await client(["mput", "a", "1", "b", "2"], { cluster });
    expect(stdout).toBe("ok  then  (revision 2, 1.9 ms)\n    a = 1\n    b = 2\n");
    expect((await client(["get", "b", "--revision"], { cluster })).stdout).toBe("2\n");
  });

  test("needs at least one key, and a value for each key", async () => {
    expect((await client(["mput", "a", "1", "b"])).exit).toBe(2);
    expect((await client(["mput"])).exit).toBe(2);
  });

  test("prints the request ID if the response is lost, and a retry with that ID is not applied twice", async () => {
    const cluster = new FakeCluster();
    cluster.behavior = "loses-answers";
    const lost = await client(["mput", "a", "1", "b", "two words", "--json"], { cluster });
    expect(lost.exit).toBe(5);
    expect(lost.error["suggestions"]).toContain(
      "rusty-boat client mput a 1 b 'two words' --request-id 1-1",
    );
    const retry = await client(["mput", "a", "1", "b", "two words", "--request-id", "1-1"], {
      cluster,
    });
    expect(retry.stdout).toContain("request 1-1 was applied");
    const outcome = await client(["outcome", "1-1"], { cluster });
    expect(outcome).toMatchObject({ exit: 0, stdout: "request 1-1 was applied at revision 2\n" });
  });
});

describe("txn", () => {
  const swap = '(if (= (revision "k") 2) (put "k" "new") (get "k"))';

  test("prints the executed branch and the result of each operation", async () => {
    const cluster = await clusterWith({ k: "old" });
    const first = await client(["txn", swap], { cluster });
    expect(first).toMatchObject({
      exit: 0,
      stdout: "ok  then  (revision 3, 1.9 ms)\n    k = new\n",
    });
    const second = await client(["txn", swap], { cluster });
    expect(second).toMatchObject({
      exit: 0,
      stdout: "ok  else  (revision 3, 1.9 ms)\n    k = new  (revision 3)\n",
    });
  });

  test("includes the result of each operation in its JSON output", async () => {
    const cluster = await clusterWith({ k: "v" });
    const all = '(do (get "k") (get "none") (put "a" "1") (incr "n") (delete "k"))';
    const json = await client(["txn", all, "--json"], { cluster });
    expect(JSON.parse(json.stdout)).toEqual({
      ok: true,
      branch: "then",
      results: [
        { op: "get", key: "k", value: "v", revision: 2, created: 2, version: 1 },
        { op: "get", key: "none", value: null },
        { op: "put", key: "a" },
        { op: "incr", key: "n", value: 1 },
        { op: "delete", key: "k" },
      ],
      revision: 3,
      ms: 1.9,
    });
    const again = await client(["txn", all, "--json"], { cluster });
    expect(JSON.parse(again.stdout).results).toEqual([
      { op: "get", key: "k", value: null },
      { op: "get", key: "none", value: null },
      { op: "put", key: "a" },
      { op: "incr", key: "n", value: 2 },
      { op: "delete", key: "k", value: null },
    ]);
  });

  test("exits with 1 if the comparison is false and there is no else branch", async () => {
    const alone = await client(["txn", '(if (exists "k") (delete "k"))', "--json"]);
    expect(alone.exit).toBe(1);
    expect(alone.error).toMatchObject({ code: "compare-failed", applied: "no" });
  });

  test("applies nothing if one operation fails, and reports which one failed", async () => {
    const cluster = await clusterWith({ color: "blue" });
    const { error } = await client(["txn", '(do (put "a" "1") (incr "color"))', "--json"], {
      cluster,
    });
    expect(error).toMatchObject({ code: "not-an-integer", exitCode: 1 });
    expect(error["reason"]).toStartWith("operation 2: ");
    expect((await client(["get", "a"], { cluster })).exit).toBe(1);
  });

  test("accepts a single operation, and rejects invalid expressions", async () => {
    expect((await client(["txn", '(put "k" "v")'])).exit).toBe(0);
    for (const wrong of ["(", "(noop)", "(if)", '(put "k" "v" (if-absent))', "k"]) {
      expect((await client(["txn", wrong])).exit).toBe(2);
    }
  });

  test("can be entered at the prompt without the word txn, on one or several lines", async () => {
    const cluster = new FakeCluster();
    const stdin =
      '(do (put "a" "1")\n    (put "b" "2"))\n(if (exists "a") (incr "a"))\nmput c 3 d 4\nincr a 5\n';
    const { exit, stdout } = await client([], { cluster, stdin });
    expect(exit).toBe(0);
    expect(stdout).toContain("    a = 1\n    b = 2\n");
    expect(stdout).toContain("ok  a = 7  ");
  });
});
