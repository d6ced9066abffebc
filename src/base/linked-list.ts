/**
 * A doubly linked list whose items hold their own links. Adding or removing an item takes constant
 * time and allocates nothing. An item can be in only one list at a time.
 */
type Linked<Item> = { previous: Item | null; next: Item | null };

export class LinkedList<Item extends Linked<Item>> {
  first: Item | null = null;
  #last: Item | null = null;

  append(item: Item): void {
    item.previous = this.#last;
    if (this.#last === null) this.first = item;
    else this.#last.next = item;
    this.#last = item;
  }

  remove(item: Item): void {
    const { previous, next } = item;
    if (previous === null) this.first = next;
    else previous.next = next;
    if (next === null) this.#last = previous;
    else next.previous = previous;
    item.previous = null;
    item.next = null;
  }

  *[Symbol.iterator](): Generator<Item, void> {
    for (let item = this.first; item !== null; item = item.next) yield item;
  }
}
