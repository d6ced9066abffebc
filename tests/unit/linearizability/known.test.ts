/**
 * Runs the checker on recorded histories with known verdicts. Histories from other projects are
 * used only if they are available in ../shared/oracles.
 */
import { describe, expect, test } from "bun:test";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { lacks } from "../../support/harness/skip.ts";
import { isLinearizable } from "../../support/simulator/linearizability/check.ts";
import {
  initialValues,
  parseHistory,
} from "../../support/simulator/linearizability/parse-history.ts";

function verdictOn(text: string): string {
  const read = parseHistory(text);
  if (read.kind === "malformed") return `line ${read.line}: ${read.reason}`;
  const { kind, records } = read.history;
  return isLinearizable(records, initialValues[kind]) ? "linearizable" : "not-linearizable";
}

/**
 * Builds a Jepsen log. Each argument is one line with a process, a type, an operation and a value.
 */
const log = (...lines: readonly string[]): string =>
  lines
    .map(
      (line) =>
        `INFO  jepsen.util - ${line.replaceAll(" :", "\t:").replace(/ (?=[^\t]*$)/, "\t")}\n`,
    )
    .join("");

const registers: readonly {
  readonly claim: string;
  readonly history: string;
  readonly verdict: "linearizable" | "not-linearizable";
}[] = [
  {
    claim: "a register initially holds nil",
    history: log("0 :invoke :read nil", "0 :ok :read nil"),
    verdict: "linearizable",
  },
  {
    claim: "a read that starts after a write has returned sees that write",
    history: log("0 :invoke :write 1", "0 :ok :write 1", "1 :invoke :read nil", "1 :ok :read nil"),
    verdict: "not-linearizable",
  },
  {
    claim: "a read that is concurrent with a write may see the old or the new value",
    history: log("0 :invoke :write 1", "1 :invoke :read nil", "1 :ok :read nil", "0 :ok :write 1"),
    verdict: "linearizable",
  },
  {
    claim: "a write that timed out may take effect much later",
    history: log(
      ...["0 :invoke :write 1", "0 :info :write :timed-out", "1 :invoke :read nil"],
      ...["1 :ok :read nil", "1 :invoke :read nil", "1 :ok :read 1"],
    ),
    verdict: "linearizable",
  },
  {
    claim: "a write that timed out cannot take effect twice",
    history: log(
      ...["0 :invoke :write 1", "0 :info :write :timed-out", "1 :invoke :read nil"],
      ...["1 :ok :read 1", "1 :invoke :write 2", "1 :ok :write 2"],
      ...["1 :invoke :read nil", "1 :ok :read 2", "1 :invoke :read nil", "1 :ok :read 1"],
    ),
    verdict: "not-linearizable",
  },
  {
    claim: "a write that failed has no effect",
    history: log("0 :invoke :write 1", "0 :fail :write 1", "1 :invoke :read nil", "1 :ok :read 1"),
    verdict: "not-linearizable",
  },
  {
    claim: "a compare-and-set cannot fail if the register holds the expected value",
    history: log(
      ...["0 :invoke :write 1", "0 :ok :write 1", "1 :invoke :cas [1 2]", "1 :fail :cas [1 2]"],
    ),
    verdict: "not-linearizable",
  },
  {
    claim:
      "a compare-and-set that timed out takes effect only if the register holds the expected value",
    history: log(
      ...[
        "0 :invoke :write 1",
        "0 :ok :write 1",
        "1 :invoke :cas [3 2]",
        "1 :info :cas :timed-out",
      ],
      ...["0 :invoke :read nil", "0 :ok :read 2"],
    ),
    verdict: "not-linearizable",
  },
  {
    claim: "a read that timed out gives no information",
    history: log("0 :invoke :read nil", "0 :fail :read :timed-out"),
    verdict: "linearizable",
  },
];

test.each([...registers])("$claim", ({ history, verdict }) => {
  expect(verdictOn(history)).toBe(verdict);
});

test("each key is checked separately, starts as an empty string, and keeps its appends in order", () => {
  const one = (value: string): string =>
    [
      '{:process 0, :type :invoke, :f :append, :key "k", :value "x"}',
      '{:process 0, :type :ok, :f :append, :key "k", :value "x"}',
      '{:process 1, :type :invoke, :f :get, :key "other", :value nil}',
      '{:process 0, :type :invoke, :f :append, :key "k", :value "y"}',
      '{:process 1, :type :ok, :f :get, :key "other", :value ""}',
      '{:process 1, :type :invoke, :f :get, :key "k", :value nil}',
      `{:process 1, :type :ok, :f :get, :key "k", :value "${value}"}`,
    ].join("\n");
  expect(verdictOn(one("x"))).toBe("linearizable");
  expect(verdictOn(one("xy"))).toBe("linearizable");
  expect(verdictOn(one("yx"))).toBe("not-linearizable");
  expect(verdictOn(one(""))).toBe("not-linearizable");
});

describe("malformed input is reported with its line number", () => {
  const good = "INFO  jepsen.util - 0\t:invoke\t:read\tnil";
  const get = '{:process 0, :type :invoke, :f :get, :key "k", :value nil}';
  const bad: readonly (readonly [string, string, number])[] = [
    ["an empty file", "\n\n", 1],
    ["an unrelated line", `${good}\nhello`, 2],
    ["an unknown operation", `${good}\nINFO  jepsen.util - 1\t:invoke\t:swap\t1`, 2],
    ["an unknown type", `${good}\n\nINFO  jepsen.util - 1\t:maybe\t:read\tnil`, 3],
    ["a return without a call", `${good}\nINFO  jepsen.util - 1\t:ok\t:read\t1`, 2],
    ["a return that does not match its call", `${good}\nINFO  jepsen.util - 0\t:ok\t:write\t1`, 2],
    ["a compare-and-set with only one value", "INFO  jepsen.util - 0\t:invoke\t:cas\t3", 1],
    ["an unterminated pair", "INFO  jepsen.util - 0\t:invoke\t:cas\t[3 4", 1],
    ["an unterminated map", `${get}\n{:process 1, :type :invoke`, 2],
    ["an unterminated string", `${get}\n{:process 1, :type :invoke, :f :get, :key "k}`, 2],
    ["an event without a key", `${get}\n{:process 1, :type :invoke, :f :get}`, 2],
    ["a mix of both notations", `${get}\n${good}`, 2],
  ];
  test.each([...bad])("%s", (_, text, line) => {
    expect(parseHistory(text)).toMatchObject({ kind: "malformed", line });
  });
});

const oracles = `${import.meta.dir}/../../../../shared/oracles`;
if (lacks("the histories in test_data of github.com/anishathalye/porcupine", existsSync(oracles))) {
  test.skip("the checker agrees with other checkers", () => {});
} else {
  describe("the checker agrees with other checkers", () => {
    const jepsen = `${oracles}/jepsen-etcd`;
    const verdicts = new Map(
      readFileSync(`${jepsen}/verdicts.txt`, "utf8")
        .trim()
        .split("\n")
        .map((line) => line.split(" ") as [string, string]),
    );
    const logs = readdirSync(jepsen).filter((file) => file.endsWith(".log"));
    test(`on ${logs.length} Jepsen logs of etcd`, () => {
      expect(logs.length).toBeGreaterThan(40);
      for (const file of logs) {
        const number = `${Number(/\d+/.exec(file)?.[0])}`;
        const verdict = verdicts.get(number) === "true" ? "linearizable" : "not-linearizable";
        expect(`${file} ${verdictOn(readFileSync(`${jepsen}/${file}`, "utf8"))}`).toBe(
          `${file} ${verdict}`,
        );
      }
    });

    test.each(["c01-ok", "c01-bad", "c10-ok", "c10-bad"])("on %s", (name) => {
      const text = readFileSync(`${oracles}/${name}.txt`, "utf8");
      expect(verdictOn(text)).toBe(name.endsWith("-ok") ? "linearizable" : "not-linearizable");
    });
  });
}
