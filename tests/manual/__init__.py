"""The commands of README and docs/ are typed as they stand there, and have to do what their pages say.

``pages`` takes the commands out of the pages, ``expected`` says what shows that each worked, and ``reader`` types them
into a ``terminal``, which has a fresh folder and its own network. ``test_pages`` checks what needs no process.

Pages run in one of three settings. Whatever else a page needs, it has to create itself.

- ``test_postgresql_guides``: the pages of ``ON_POSTGRESQL`` start from ``ouro up --postgres``.
- ``test_three_machines``: that guide starts from four empty ``machines``.
- ``test_commands``: all other pages start from ``ouro up`` and the README's table ``shop.orders``.

To take in a new command, write it into its page. It is typed from then on, and has to end with 0. Add an entry to
``expected.py`` to say more about it, or why it can't be typed. To run one page and see each command's output:

    pytest tests/manual -s -m soak -k "alone and retries"

``make test`` types the README, the gate the first application, and ``make long`` every page on shared clusters.
"""
