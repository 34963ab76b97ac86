// When time alone changes something of a workload.

export class Alarms {
  // By time, and then by workload. In QuickJS `splice` takes hundreds of units of fuel for each
  // item that it moves, where a typed array is moved as bytes.
  #times = new Float64Array(8);
  #ids = new Float64Array(8);
  #size = 0;

  get next() {
    return this.#size > 0 ? this.#times[0] : undefined;
  }

  /**
   * Moves the alarm of a workload.
   * @param {number} id
   * @param {number | undefined} before
   * @param {number | undefined} after
   */
  follow(id, before, after) {
    if (before !== undefined) {
      const place = this.#placeOf(before, id);
      // One that has rung is gone.
      if (place < this.#size && this.#ids[place] === id) {
        if (before === after) return;
        this.#shift(place + 1, -1);
      }
    }
    if (after === undefined) return;
    const place = this.#placeOf(after, id);
    this.#shift(place, 1);
    this.#times[place] = after;
    this.#ids[place] = id;
  }

  /**
   * Gives the workloads whose time has come, and drops their alarms.
   * @param {number} now
   */
  take(now) {
    const count = this.#placeOf(now, Infinity);
    if (count === 0) return [];
    const due = Array.from(this.#ids.subarray(0, count));
    this.#shift(count, -count);
    return due;
  }

  /**
   * Moves all from a place on.
   * @param {number} from
   * @param {number} by
   */
  #shift(from, by) {
    if (this.#size + by > this.#ids.length) {
      this.#times = doubled(this.#times);
      this.#ids = doubled(this.#ids);
    }
    this.#times.copyWithin(from + by, from, this.#size);
    this.#ids.copyWithin(from + by, from, this.#size);
    this.#size += by;
  }

  /**
   * @param {number} at
   * @param {number} id
   */
  #placeOf(at, id) {
    const times = this.#times;
    let low = 0;
    let high = this.#size;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (times[middle] < at || (times[middle] === at && this.#ids[middle] < id)) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** @param {Float64Array} numbers */
function doubled(numbers) {
  const more = new Float64Array(2 * numbers.length);
  more.set(numbers);
  return more;
}
