mirror_sources = files(
    'connection.c',
    'cursor.c',
    'feed/cluster_feed.c',
    'feed/parse.c',
    'feed/reader.c',
    'feed/streams.c',
    'follow.c',
    'setup.c',
    'switchover.c',
    'writer.c',
)
