"""Counts the words of each Kafka record with Structured Streaming, and stores them in Cassandra."""

import json
from pathlib import Path

from connections import CA, KAFKA, PASSWORD, USER, cassandra_session
from pyspark.sql import DataFrame, SparkSession  # type: ignore[import-not-found]

spark = SparkSession.builder.appName("count").getOrCreate()
spark.conf.set("spark.sql.shuffle.partitions", 2)
spark.sparkContext.setLogLevel("WARN")
session = cassandra_session()
insert = session.prepare(
    "INSERT INTO words.occurrences (word, part, position, occurrences) VALUES (?, ?, ?, ?)"
)


def store(words: DataFrame, batch: int) -> None:
    rows = words.groupBy("word", "partition", "offset").count().collect()
    for row in rows:
        session.execute(insert, tuple(row))
    print(f"batch {batch}: {len(rows)} rows", flush=True)


login = (
    "org.apache.kafka.common.security.scram.ScramLoginModule required "
    f"username={USER} password={json.dumps(PASSWORD, ensure_ascii=False)};"
)
lines = (
    spark.readStream.format("kafka")
    .option("kafka.bootstrap.servers", KAFKA)
    .option("kafka.security.protocol", "SASL_SSL")
    .option("kafka.sasl.mechanism", "SCRAM-SHA-512")
    .option("kafka.sasl.jaas.config", login)
    # As text, because the executors do not have the file.
    .option("kafka.ssl.truststore.type", "PEM")
    .option("kafka.ssl.truststore.certificates", Path(CA).read_text())
    .option("subscribe", "lines")
    .option("startingOffsets", "earliest")
    .option("maxOffsetsPerTrigger", 1000)
    .load()
)
words = lines.selectExpr(
    "explode(regexp_extract_all(lower(string(value)), '[a-z]{1,64}', 0)) AS word",
    "`partition`",
    "`offset`",
)
query = words.writeStream.foreachBatch(store).option("checkpointLocation", "checkpoint")
query.trigger(processingTime="2 seconds").start().awaitTermination()
