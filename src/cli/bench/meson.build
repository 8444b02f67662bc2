cli_sources += files(
    'bench.c',
    'error_counts.c',
    'histogram.c',
    'keys.c',
    'options.c',
    'reply_scanner.c',
    'report.c',
    'requests.c',
    'worker.c',
)
