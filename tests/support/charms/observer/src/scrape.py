#!/usr/bin/env python3
"""Scrape the jobs from the cos-agent relation, and print the metrics."""

import json
import pathlib
import ssl
import sys
import urllib.request

CONFIG = pathlib.Path("/var/lib/observer.json")


def main() -> int:
    """Print the metrics of every job."""
    for job in json.loads(CONFIG.read_text())["metrics_scrape_jobs"]:
        context = ssl.create_default_context(cadata=job["tls_config"]["ca"])
        for static in job["static_configs"]:
            for target in static["targets"]:
                url = f"{job['scheme']}://{target}{job['metrics_path']}"
                with urllib.request.urlopen(url, timeout=10, context=context) as answer:
                    sys.stdout.write(answer.read().decode())
    return 0


if __name__ == "__main__":
    sys.exit(main())
