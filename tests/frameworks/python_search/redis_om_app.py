"""Redis OM for Python: a model on hashes and one on JSON."""

from redis_om import Field, HashModel, JsonModel, Migrator


class Note(HashModel, index=True):
    name: str = Field(index=True)


class Work(JsonModel, index=True):
    name: str = Field(index=True, full_text_search=True)
    size: int = Field(index=True)


Migrator().run()


def add(name):
    Note(name=name).save()
    Work(name=name, size=len(name)).save()


def find():
    noted = {note.name for note in Note.find().all()}
    return [work.name for work in Work.find(Work.size > 0).all() if work.name in noted]
