/** Maps values to positions on an axis, and computes its ticks. */

/** "even": the points have equal distances, regardless of their values. */
export type ScaleKind = "linear" | "log" | "even";

export type Tick = { readonly value: number; readonly at: number };

/** `at` returns 0 to 1 for values within the scale. */
export type Scale = {
  readonly kind: ScaleKind;
  readonly at: (value: number) => number;
  readonly ticks: readonly Tick[];
};

/** Throws if a logarithmic scale contains a value that is not positive. */
export function scaleOf(kind: ScaleKind, values: readonly number[]): Scale {
  if (values.length === 0) throw new Error("an axis without values has no scale");
  switch (kind) {
    case "linear":
      return linear(values);
    case "log":
      return logarithmic(values);
    case "even":
      return even(values);
  }
}

/** Starts at 0, so that half the height means half the value. */
function linear(values: readonly number[]): Scale {
  const step = niceStep(Math.max(...values, 0) || 1);
  const top = Math.ceil((Math.max(...values, 0) || 1) / step) * step;
  const at = (value: number): number => value / top;
  const count = Math.round(top / step);
  const ticks = Array.from({ length: count + 1 }, (_, n) => n * step);
  return { kind: "linear", at, ticks: ticks.map((value) => ({ value, at: at(value) })) };
}

/** 1, 2 or 5 times a power of ten: four to nine ticks up to `top`. */
function niceStep(top: number): number {
  const power = 10 ** Math.floor(Math.log10(top / 4));
  const fits = [1, 2, 5, 10].map((n) => n * power).filter((step) => step * 4 <= top);
  return Math.max(...fits);
}

/** Between the ticks around all values. With few decades, there are ticks at 2 and 5 too. */
function logarithmic(values: readonly number[]): Scale {
  const [lowest, highest] = [Math.min(...values), Math.max(...values)];
  if (lowest <= 0) throw new Error(`a logarithmic axis cannot show ${lowest}`);
  const decades = Math.log10(highest) - Math.log10(lowest);
  const marks = marksAround(lowest, highest, decades > 3 ? [1] : [1, 2, 5]);
  const [low, high] = [Math.log10(marks[0] ?? 1), Math.log10(marks.at(-1) ?? 10)];
  const at = (value: number): number => (Math.log10(value) - low) / (high - low);
  return { kind: "log", at, ticks: marks.map((value) => ({ value, at: at(value) })) };
}

function marksAround(
  lowest: number,
  highest: number,
  digits: readonly number[],
): readonly number[] {
  const first = Math.floor(Math.log10(lowest));
  const last = Math.floor(Math.log10(highest)) + 1;
  const powers = Array.from({ length: last - first + 1 }, (_, at) => first + at);
  const all = powers.flatMap((power) => digits.map((digit) => digit * 10 ** power));
  const from = all.findLastIndex((mark) => mark <= lowest);
  const to = all.findIndex((mark) => mark >= highest);
  // If all values are equal to one tick, the axis still has a length.
  return all.slice(from, Math.max(to, from + 1) + 1);
}

function even(values: readonly number[]): Scale {
  const distinct = [...new Set(values)].sort((a, b) => a - b);
  const at = (value: number): number => (distinct.indexOf(value) + 0.5) / distinct.length;
  return { kind: "even", at, ticks: distinct.map((value) => ({ value, at: at(value) })) };
}
