"""Prints the most frequent words of some files: wordcount.py PATTERN PARTITIONS"""

import heapq
import time
from operator import add

import spark


def count(lines):
    return lines.flatMap(str.split).map(lambda word: (word, 1)).reduceByKey(add)


def most(counts):
    return heapq.nsmallest(10, counts, key=lambda row: (-row[1], row[0]))


def main(sc, pattern, partitions):
    began = time.monotonic()
    counts = count(sc.textFile(pattern, int(partitions))).cache()
    for word, times in most(counts.mapPartitions(most).collect()):
        print(times, word)
    words = sum(counts.mapPartitions(lambda rows: [sum(n for _, n in rows)]).collect())
    print(f"{words} words, {counts.count()} different, in {time.monotonic() - began:.3f} s")


if __name__ == "__main__":
    spark.run(main)
