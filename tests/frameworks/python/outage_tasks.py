"""Celery for ../applications/outage.py."""

import os

from celery import Celery

app = Celery(broker="redis://")


@app.task(name="mark")
def mark(path):
    os.makedirs(path, exist_ok=True)
