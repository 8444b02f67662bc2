core_sources += files(
    'client.c',
    'observe.c',
    'database.c',
    'session.c',
    'session_client.c',
    'session_tracking.c',
    'token.c',
    'wait.c',
)
