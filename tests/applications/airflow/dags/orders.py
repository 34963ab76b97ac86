"""Two tasks, of which the second needs the result of the first."""

from datetime import UTC, datetime

from airflow.decorators import dag, task


@task
def count():
    return 21


@task
def double(value):
    print(f"total={value * 2}")


@dag(schedule="@once", start_date=datetime(2024, 1, 1, tzinfo=UTC), is_paused_upon_creation=False)
def orders():
    double(count())


orders()
