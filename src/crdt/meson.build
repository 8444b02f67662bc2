core_sources += files(
    'cell.c', 'counter.c', 'deadlines.c', 'dot.c', 'edits.c', 'mass.c', 'reg.c',
)
