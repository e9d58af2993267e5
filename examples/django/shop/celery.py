import os

from celery import Celery, signals
from django.utils import timezone

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")
app.autodiscover_tasks()


@signals.beat_init.connect
def start_new_schedules(**kwargs: object) -> None:
    from django_celery_beat.models import PeriodicTask

    PeriodicTask.objects.filter(enabled=True, last_run_at=None, start_time=None).update(last_run_at=timezone.now())
