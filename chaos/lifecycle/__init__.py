"""A model-based test that takes every kind of state through every event, on real processes."""
