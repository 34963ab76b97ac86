#!/bin/sh -e
useradd -u 50000 -g 0 -m airflow
install -d -m 775 -o airflow /opt/airflow /opt/airflow/dags /opt/airflow/logs
cat >/usr/bin/airflow <<'END'
#!/usr/bin/python3
from airflow.__main__ import main
main()
END
chmod +x /usr/bin/airflow
cat >/entrypoint <<'END'
#!/bin/sh
exec airflow "$@"
END
