/** @type {(text: string) => string} */
exports.slug = (text) => text.normalize("NFD").replace(/\p{M}/gu, "").replace(/\W+/g, "-");
