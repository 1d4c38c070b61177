"""The commands of README and docs/ are typed as they stand there, and have to do what their pages say.

``pages`` takes the commands out of the pages, ``expected`` says what shows that each worked, ``terminal`` types them.
``test_commands`` does so; ``test_pages`` holds what can be seen without a process.

A page begins where the README ends: with its ring running, and its table. Anything else the page has to make itself.

To take in a new command, write it into its page. It is typed from then on, and has to end with 0. Add an entry to
``expected.py`` to say more about it, or why it can't be typed. To try one page:

    pytest tests/manual -k "alone and joins"

The commands run in a fresh folder with its own network. ``make test`` types the README, and ``make test-all`` every
page on one ring. ``make soak`` types each page alone.
"""
