from celery import Celery
from common import PRIMARY, SENTINELS, URL, produce, record

app = Celery(broker=URL or ";".join(f"sentinel://{host}:{port}" for host, port in SENTINELS))
if SENTINELS:
    app.conf.broker_transport_options = {"master_name": PRIMARY}
job = app.task(record)

if __name__ == "__main__":
    produce(job.delay)
