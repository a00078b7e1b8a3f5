"""A worker that loses a subscription may put back a job that it has begun, on any server. This one has none."""

from with_celery import app

app.conf.worker_enable_remote_control = False

if __name__ == "__main__":
    app.worker_main(["worker", "--without-gossip", "--without-mingle"])
