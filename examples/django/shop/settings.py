import os

SECRET_KEY = "only for this example"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
ROOT_URLCONF = "shop.urls"
TIME_ZONE = "UTC"
# The driver reads PGHOST, PGPORT, PGUSER and PGPASSWORD itself.
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
CELERY_BROKER_URL = os.environ["CELERY_BROKER_URL"]
INSTALLED_APPS = ["shop"]

INSTALLED_APPS += ["django_celery_beat"]
CELERY_BEAT_SCHEDULER = "django_celery_beat.schedulers:DatabaseScheduler"
CELERY_BEAT_SYNC_EVERY = 1  # save each run at once
CELERY_BEAT_SCHEDULE = {"report": {"task": "shop.tasks.send_report", "schedule": 30}}
