"""Forecasts hit ratios at other memory sizes, and finds the reasons for misses."""
