import time

from celery import Task, shared_task
from leasewarden import LockError, lock


@shared_task(bind=True, max_retries=None)
def send_report(self: Task) -> None:
    try:
        with lock("report", wait=0) as leadership:
            print(f"report begins with token {leadership.token}")
            time.sleep(3)
            print("report ends")
    except LockError as error:
        if error.code == "interrupted":  # the report may have been sent
            raise
        print(f"retrying: {error}")
        raise self.retry(exc=error, countdown=5) from error
