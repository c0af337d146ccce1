# Laid over the files of a site under test: nothing in it reaches another network than its own.
networks:
  default: {internal: true}
