// From lines of the bundle back to the files that people wrote.

/**
 * For each line of the bundle `FILE:LINE`, with commas between; `FILE` is a place in `files`.
 * @typedef {{ files: string[], lines: string }} Origins
 */

/**
 * Rewrites the places that a stack trace names.
 * @param {string} trace
 * @param {Origins} origins
 */
export function locate(trace, origins) {
  const lines = origins.lines.split(",");
  return trace.replace(/[^\s(]*bundle\.js:(\d+)(?::\d+)?/g, (place, number) => {
    const [file, line] = lines[number - 1]?.split(":") ?? [];
    return line ? `${origins.files[Number(file)]}:${line}` : place;
  });
}
