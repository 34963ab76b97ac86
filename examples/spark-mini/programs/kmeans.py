"""Finds the centres of points, one on each line: kmeans.py FILE PARTITIONS CENTRES ITERATIONS"""

import itertools
import math
import time
from operator import add

import spark


def parse(line):
    return tuple(map(float, line.split()))


def nearest(point, centres):
    distances = [math.dist(point, centre) for centre in centres]
    return distances.index(min(distances))


def improve(points, centres):
    """Moves each centre to the mean of the points that are nearest to it."""
    sums = (
        points.map(lambda point: (nearest(point, centres), (point, 1)))
        .reduceByKey(lambda a, b: (tuple(map(add, a[0], b[0])), a[1] + b[1]), partitions=1)
        .collect()
    )
    means = {index: tuple(x / count for x in total) for index, (total, count) in sums}
    return [means.get(index, centre) for index, centre in enumerate(centres)]


def main(sc, path, partitions, count, iterations):
    with open(path) as file:
        centres = [parse(line) for line in itertools.islice(file, int(count))]
    points = sc.textFile(path, int(partitions)).map(parse).cache()
    for iteration in range(1, int(iterations) + 1):
        began = time.monotonic()
        centres = improve(points, centres)
        print(f"iteration {iteration} in {time.monotonic() - began:.3f} s")
    for centre in centres:
        print("centre", *centre)


if __name__ == "__main__":
    spark.run(main)
