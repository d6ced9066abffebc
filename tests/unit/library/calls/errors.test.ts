/** Tests the fields and messages of the library's errors. */
import { expect, mock, test } from "bun:test";
import {
  AddManyError,
  BoatError,
  conditionFailedError,
  invalidOperationError,
  notJsonError,
  rejectionError,
  shorten,
  TimeoutError,
} from "../../../../src/library/errors.ts";
import { failure, formatError } from "./support.ts";

const rejection = (kind) => rejectionError({ reason: { kind }, nodes: [] });

test.each([
  [
    'ConditionFailedError condition-failed no: "k" does not exist',
    () => conditionFailedError("k", 0),
  ],
  [
    'ConditionFailedError condition-failed no: "k" has revision 3',
    () => conditionFailedError("k", 3),
  ],
  ["SyntaxError invalid-value no: why", () => notJsonError("why")],
  ["BoatError key-empty no: .+", () => invalidOperationError("key-empty")],
  [
    "TimeoutError refused no: a node rejected .*: compare .* on the nodes",
    () => rejection("refused"),
  ],
  ["TimeoutError unreachable no: no node answered: .* running.", () => rejection("unreachable")],
])("an error has no cause and settles as not applied: %s", async (pattern, create) => {
  const error = create();
  expect(formatError(error)).toMatch(new RegExp(`^${pattern}$`));
  expect([error instanceof BoatError, "cause" in error, await error.settle()]).toEqual([
    true,
    false,
    { applied: false },
  ]);
});

test.each([
  [0, "no", false, "no", 0],
  [2, "no", false, "unknown", 2],
  [0, "unknown", false, "unknown", 0],
  [2, "unknown", true, "unknown", 4],
])(
  "AddManyError counts correctly after %d added jobs and a commit with `applied` %p that settles as %p",
  async (doneCount, applied, settled, overall, finalCount) => {
    const settle = mock(async () => ({ applied: settled }));
    const error = new AddManyError(new TimeoutError("late", { code: "busy", applied, settle }), {
      ids: [..."abcde"],
      doneCount,
      sentCount: 2,
    });
    const isUnknown = applied === "unknown";
    expect(formatError(error)).toBe(
      `AddManyError busy ${overall}: addMany: the first ${doneCount} of 5 jobs were added${isUnknown ? ", and possibly the next 2" : ""}: late`,
    );
    expect([error instanceof TimeoutError, error.unknownCount]).toEqual([true, isUnknown ? 2 : 0]);
    await error.settle();
    expect([await error.settle(), error.doneCount, error.unknownCount]).toEqual([
      { applied: finalCount > 0 },
      finalCount,
      0,
    ]);
    expect(settle).toHaveBeenCalledTimes(Number(isUnknown));
  },
);

test("text quoted in an error message is truncated to 200 characters", () => {
  const text = "x".repeat(200);
  expect([text, `${text}x`].map(shorten)).toEqual([text, `${text}…`]);
});

test("instanceof matches an application's BoatError subclass only for its own instances", () => {
  class Own extends BoatError {}
  expect([new Own("", {}) instanceof Own, failure("busy") instanceof Own]).toEqual([true, false]);
  expect([null, "text"].some((value) => value instanceof BoatError)).toBe(false);
});

test("the command that a rejection suggests selects the client's cluster", () => {
  const rejected = { reason: { kind: "level-too-low", level: 2, needed: 3 }, nodes: [] };
  expect(rejectionError(rejected, undefined, ["--data /app"]).message).toContain(
    "`rusty-boat cluster upgrade --data /app`",
  );
});
