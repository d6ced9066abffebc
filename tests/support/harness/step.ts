/**
 * Runs one named step of a multi-step test, and adds the step's name to any error. Tests use steps
 * that build on each other when starting real processes for each step would be too slow.
 */
export async function step(name: string, run: () => Promise<void>): Promise<void> {
  try {
    await run();
  } catch (error) {
    if (error instanceof Error) error.message = `in the step "${name}": ${error.message}`;
    throw error;
  }
}
