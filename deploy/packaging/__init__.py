"""Builds what a release publishes: the wheel, the image, the chart and the manual."""
