"""An ordinary Django application: cache and sessions in database 1, Celery's jobs in database 0.

    grapevine up --detach
    grapevine database whole 0
    grapevine database spread 1 --split-batches
    pip install django celery

    cd examples
    python django_celery.py runserver &
    celery -A django_celery worker &
    curl -X POST localhost:8000/orders

Only the port differs from the same application on one Redis. The cache uses all shards, and the jobs stay on
one, where Celery's transactions work.
"""

from __future__ import annotations

import os
import secrets
import sys

from celery import Celery
from django.conf import settings
from django.core.cache import cache
from django.core.management import execute_from_command_line
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST

REDIS = os.environ.get("PLAIN_REDIS_URL", "redis://127.0.0.1:6378")

settings.configure(
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"{REDIS}/1"}},
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ALLOWED_HOSTS=["localhost", "127.0.0.1"],
    ROOT_URLCONF=__name__,
    SECRET_KEY=secrets.token_hex(),
)
app = Celery("shop", broker=f"{REDIS}/0", backend=f"{REDIS}/0")


@app.task(name="ship")
def ship(number: int) -> str:
    return f"shipped order {number}"


def product(_request: HttpRequest, number: int) -> HttpResponse:
    return HttpResponse(cache.get_or_set(f"product:{number}", lambda: f"<h1>Product {number}</h1>"))


@require_POST
def order(request: HttpRequest) -> HttpResponse:
    number = request.session["orders"] = request.session.get("orders", 0) + 1
    return JsonResponse({"number": number, "job": ship.delay(number).id})


def job(_request: HttpRequest, name: str) -> HttpResponse:
    return JsonResponse({"state": app.AsyncResult(name).state})


@require_POST
def clear(_request: HttpRequest) -> HttpResponse:
    cache.clear()  # FLUSHDB of database 1: pages and sessions go, and the jobs stay
    return HttpResponse()


urlpatterns = [
    path("products/<int:number>", product),
    path("orders", order),
    path("jobs/<name>", job),
    path("clear", clear),
]

if __name__ == "__main__":
    execute_from_command_line(sys.argv)
